//! Files for running the receiver: a unit for systemd, an image and a compose file.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

const SYSTEMD: &str = include_str!("../../../deploy/sekali.service");
const DOCKERFILE: &str = include_str!("../../../deploy/Dockerfile");
const COMPOSE: &str = include_str!("../../../deploy/compose.yaml");

/// All addresses of a container: nothing outside of it reaches its loopback.
pub(super) const LISTEN: &str = "0.0.0.0:8686";

/// Has a configuration listen on all addresses of its container.
pub(super) fn in_container(config: &str) -> String {
    let listen = format!(
        "[server]\nlisten = \"{LISTEN}\"                # all addresses of the container\n"
    );
    if config.contains("[server]\n") {
        config.replacen("[server]\n", &listen, 1)
    } else {
        config.replacen("[store]\n", &format!("{listen}\n[store]\n"), 1)
    }
}

/// Makes the files of an image with this configuration, and with the set-up statements that it names.
pub(super) fn docker(config: &Path, setup: Option<&Path>) -> [(PathBuf, String); 2] {
    const MOUNT: &str = "      - ./sekali.toml:/data/sekali.toml:ro\n";
    let name = config.file_name().unwrap_or_default().to_string_lossy();
    let mut mounts = MOUNT.replace("./sekali.toml", &format!("./{name}"));
    if let Some(setup) = setup {
        // An absolute path stays as it is, on both sides.
        let (here, there) = (Path::new(".").join(setup), Path::new("/data").join(setup));
        mounts += &format!("      - {}:{}:ro\n", here.display(), there.display());
    }
    [
        (config.with_file_name("Dockerfile"), DOCKERFILE.to_owned()),
        (
            config.with_file_name("compose.yaml"),
            COMPOSE.replace(MOUNT, &mounts),
        ),
    ]
}

/// Makes the unit of this binary and this configuration.
pub(super) fn systemd(config: &Path) -> anyhow::Result<(PathBuf, String)> {
    let binary = std::env::current_exe().context("could not find out where this binary is")?;
    let config =
        std::path::absolute(config).context("could not find out where the file will be")?;
    let home = config.parent().unwrap_or(Path::new("/"));
    let unit = SYSTEMD
        .replace("/usr/local/bin/sekali", &binary.display().to_string())
        .replace("/etc/sekali/sekali.toml", &config.display().to_string())
        .replace("/etc/sekali", &home.display().to_string());
    Ok((config.with_file_name("sekali.service"), unit))
}
