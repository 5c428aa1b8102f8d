//! Starts the shared database servers for `./test`, which runs many test programs on them.
//!
//! The arguments name the servers: `postgres`, `mariadb` and `mysql`. Once all are ready, this
//! prints the environment variables with which tests find them, one on each line, and then an empty
//! line. The servers run until standard input is closed.

#![expect(clippy::print_stdout, reason = "the script reads the variables")]

use std::{env, io, thread};

use sekali_testkit::mysql::{self, Flavor};
use sekali_testkit::postgres;

fn main() -> io::Result<()> {
    thread::scope(|scope| {
        for name in env::args().skip(1) {
            scope.spawn(move || println!("{}", start(&name)));
        }
    });
    println!();

    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

/// Starts a server, and returns its variable as `NAME=VALUE`.
fn start(name: &str) -> String {
    let flavor = match name {
        "postgres" => return format!("{}={}", postgres::VARIABLE, postgres::server().address()),
        "mariadb" => Flavor::MariaDb,
        "mysql" => Flavor::MySql,
        other => panic!("{other} is no server: write postgres, mariadb or mysql"),
    };
    format!("{}={}", flavor.variable(), mysql::server(flavor).address())
}
