//! The commands that the deploy guide runs in the image work on a root that has only `/data`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use sekali_testkit::{free_port, program};
use tempfile::TempDir;

use crate::support::{Background, Connection, Start, assert_has, eventually};

const GUIDE: &str = include_str!("../../../../docs/run/deploy.md");
const USER: &str = "65532";

/// The image's files. A binary of the tests is linked dynamically, so it also gets its libraries.
struct Image(TempDir);

impl Image {
    fn build(config: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let binary = env!("CARGO_BIN_EXE_sekali");
        fs::copy(binary, root.path().join("sekali")).unwrap();
        let libraries = sekali_testkit::run(Command::new("ldd").arg(binary));
        for library in libraries.split_whitespace() {
            if let Some(relative) = library.strip_prefix('/') {
                let copy = root.path().join(relative);
                fs::create_dir_all(copy.parent().unwrap()).unwrap();
                fs::copy(library, copy).unwrap();
            }
        }

        let data = root.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("sekali.toml"), config).unwrap();
        set_mode(&data, 0o777);
        set_mode(root.path(), 0o555);
        Self(root)
    }

    /// Prepares a command as the image's user. It gets no `TMPDIR`, as in an older Dockerfile.
    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(program("unshare", "util-linux", &[]));
        if rustix::process::geteuid().is_root() {
            command.args(["--setuid", USER, "--setgid", USER]);
        } else {
            command.args(["--map-user", USER, "--map-group", USER]);
        }
        command
            .arg("--root")
            .arg(self.0.path())
            .args(["--wd", "/data", "/sekali"])
            .args(arguments.split(' '))
            .env_clear()
            .env("STRIPE_WEBHOOK_SECRET", "whsec_fake_secret_of_a_test");
        command
    }

    /// Runs each command of the guide that follows `prefix`, and returns what they printed.
    fn run_from_guide(&self, prefix: &str) -> String {
        let commands = GUIDE.split(prefix).skip(1);
        let commands = Vec::from_iter(commands.filter_map(|rest| rest.split(['`', '\n']).next()));
        assert!(!commands.is_empty(), "the guide has no `{prefix}`");
        let run = |arguments| sekali_testkit::run(&mut self.command(arguments));
        commands.into_iter().map(run).collect()
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        set_mode(self.0.path(), 0o755);
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[test]
#[ignore = "needs unshare, and root or user namespaces"]
fn the_guide_works_in_a_chroot_without_tmp() {
    let project = Start::new("");
    project.succeeds(&["init", "image.toml", "--preset", "stripe", "--docker"]);
    let address = format!("127.0.0.1:{}", free_port());
    let config = project.read("image.toml").replace(
        "\"0.0.0.0:8686\"",
        &format!("\"{address}\"\ninternal_listen = \"127.0.0.1:0\""),
    );
    let image = Image::build(&config);

    let checked = image.run_from_guide("docker compose run --build --rm sekali ");
    assert_has(&checked, "the configuration can be used");
    let files = fs::read_dir(image.0.path().join("data")).unwrap();
    assert_eq!(files.count(), 1, "check leaves nothing behind");

    let serve = image.command("serve").stderr(Stdio::null()).spawn();
    let _server = Background(serve.unwrap());
    eventually("the server is ready", || {
        std::net::TcpStream::connect(&address).is_ok()
            && Connection::open(&address)
                .ask("GET /readyz", &[], "")
                .status
                == 200
    });
    image.run_from_guide("docker compose exec sekali /sekali ");
}
