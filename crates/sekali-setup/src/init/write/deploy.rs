//! Generates deployment files: a systemd unit, a Dockerfile and a compose file.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

const SYSTEMD: &str = include_str!("../../../deploy/sekali.service");
const DOCKERFILE: &str = include_str!("../../../deploy/Dockerfile");
const COMPOSE: &str = include_str!("../../../deploy/compose.yaml");

/// Binds all interfaces, because a container's loopback is unreachable from outside.
pub(crate) const LISTEN: &str = "0.0.0.0:8686";

/// The machine that runs the container. The compose file declares this name.
pub(crate) const HOST: &str = "host.docker.internal";

pub(crate) const STEPS: &str = "\n\nfor the container, write those variables into .env, and start \
    it with `docker compose up --build`;\n\
    run other commands in it, as in `docker compose run --rm sekali check`";

/// Warns of the URLs in a config file that a container would send to itself.
/// It names only lines, since a URL may have a password.
pub(crate) fn loopback_warning(config: &str) -> String {
    let is_loopback = |line: &str| {
        let setting = line.split('#').next().unwrap_or_default();
        setting.contains("://")
            && ["127.0.0.1", "localhost", "[::1]"]
                .iter()
                .any(|host| setting.contains(host))
    };

    let mut warnings = String::new();
    for (line, number) in config.lines().zip(1..) {
        if is_loopback(line) {
            warnings += &format!(
                "warning: in a container, the url in line {number} leads to the container itself; \
                 there, write {HOST} as its host, and allow_private = true if it is an \
                 application\n"
            );
        }
    }
    warnings
}

/// Sets `server.listen` to [`LISTEN`] in the text of a config file.
pub(crate) fn in_container(config: &str) -> String {
    let listen = format!(
        "[server]\nlisten = \"{LISTEN}\"                # all addresses of the container\n"
    );
    if config.contains("[server]\n") {
        config.replacen("[server]\n", &listen, 1)
    } else {
        config.replacen("[store]\n", &format!("{listen}\n[store]\n"), 1)
    }
}

/// Generates a Dockerfile, and a compose file that mounts the config file and its setup SQL.
pub(crate) fn docker(config: &Path, setup: Option<&Path>) -> [(PathBuf, String); 2] {
    const MOUNT: &str = "      - ./sekali.toml:/data/sekali.toml:ro\n";
    let name = config.file_name().unwrap_or_default().to_string_lossy();
    let mut mounts = MOUNT.replace("./sekali.toml", &format!("./{name}"));
    if let Some(setup) = setup {
        // An absolute path is the same on the host and in the container.
        let on_host = Path::new(".").join(setup);
        let in_container = Path::new("/data").join(setup);
        mounts += &format!(
            "      - {}:{}:ro\n",
            on_host.display(),
            in_container.display()
        );
    }

    [
        (config.with_file_name("Dockerfile"), DOCKERFILE.to_owned()),
        (
            config.with_file_name("compose.yaml"),
            COMPOSE.replace(MOUNT, &mounts),
        ),
    ]
}

/// Generates a systemd unit for this binary and this config file.
pub(crate) fn systemd(config: &Path) -> anyhow::Result<(PathBuf, String)> {
    let binary = std::env::current_exe().context("could not determine the path of this binary")?;
    let config =
        std::path::absolute(config).context("could not determine the path of the config file")?;
    let home = config.parent().unwrap_or(Path::new("/"));
    let paths = [
        ("/usr/local/bin/sekali", &*binary),
        ("/etc/sekali/sekali.toml", &config),
        ("/etc/sekali", home),
    ];

    // Each word is replaced once, since a new path may contain a default one.
    let unit = SYSTEMD
        .split_inclusive([' ', '=', '\n'])
        .map(
            |word| match paths.iter().find(|(default, _)| word.contains(default)) {
                Some((default, path)) => word.replace(default, &path.display().to_string()),
                None => word.to_owned(),
            },
        )
        .collect();
    Ok((config.with_file_name("sekali.service"), unit))
}
