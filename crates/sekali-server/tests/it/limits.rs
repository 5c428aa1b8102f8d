//! Hostile input and exhausted resources neither hang nor crash the process.

use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::support::{Connection, Server};

mod bodies;
mod connections;
mod database_file;
mod filters;
mod log;
mod together;

/// A source whose events choose what its filters do.
const FILTERED: &str = r#"
[[source]]
id = "filtered"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
map.event_id = "header:X-Webhook-Id"
replay_guard = false
retry = { base = "10ms", cap = "10ms" }
[[source.effect]]
kind = "sql"
order = "none"
no_row = "skip"
condition = 'def deep: 1 + deep; if .slow then any(range(1e15); false) elif .deep then deep else "x" * (.times // 1) end'
statements = ["delete from orders where 1 = 0"]
"#;

/// Simulates a full disk by failing every file write, or ends the simulation.
fn fill_disk(pid: u32, is_full: bool) {
    let limit = Rlimit {
        current: if is_full { Some(1) } else { None },
        maximum: None,
    };
    prlimit(Pid::from_raw(pid.cast_signed()), Resource::Fsize, limit).unwrap();
}

fn unfinished_head(server: &Server, bytes: usize) -> Connection {
    let mut connection = Connection::open(server.address());
    connection.write(
        format!(
            "POST /hooks/orders HTTP/1.1\r\nX-Big: {}",
            "a".repeat(bytes)
        )
        .as_bytes(),
    );
    connection
}

/// Lists the processes that run a server's filters.
fn helpers(server: &Server) -> Vec<String> {
    let parent = format!("\nPPid:\t{}\n", server.pid());
    std::fs::read_dir("/proc")
        .unwrap()
        .map(|entry| entry.unwrap().path().display().to_string())
        .filter(|process| {
            std::fs::read_to_string(format!("{process}/status"))
                .is_ok_and(|status| status.contains(&parent))
        })
        .collect()
}
