//! A new user's first problems: existing tables, configuration mistakes and unexpected input.

use crate::support::{Server, Start};

mod api_key;
mod apps;
mod guesses;
mod init;
mod input;
mod mappings;
mod messages;
mod orms;
mod payments;
mod stranded;
mod tables;

const SECRET: &str = "whsec_ZmFrZS1zZWNyZXQtZm9yLWZpcnN0LWNvbnRhY3Q=";

/// Signs a body as a source's provider would, sends it, and returns what `send` printed.
fn send(server: &Server, source: &str, body: impl AsRef<[u8]>, arguments: &[&str]) -> String {
    let config = server
        .start
        .read("sekali.toml")
        .replacen("127.0.0.1:0", server.address(), 1);
    std::fs::write(server.folder().join("send.toml"), config).unwrap();
    std::fs::write(server.folder().join("body.json"), body).unwrap();

    let send = ["send", "-c", "send.toml", "--source", source, "body.json"];
    let output = server.run(&[&send, arguments].concat());
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn with_preset(preset: &str, more: &str) -> Start {
    Start::new(&format!(
        "[[source]]\nid = '{preset}'\npreset = '{preset}'\nrevision = 2\n\
         secrets = ['env:SECRET']\n{more}"
    ))
    .env("SECRET", SECRET)
}
