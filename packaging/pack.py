"""Builds Sekali's packages for this machine, and the libraries for handlers. Needs Python 3.11 or newer.

It does not cross-compile or publish. Platform tags are read from the binary.
"""

import argparse
import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent
CARGO = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]
VERSION: str = CARGO["version"]
SUMMARY = "Webhook receiver that verifies, stores and applies every event once"
KEYWORDS = ["webhook", "idempotency", "deduplication", "inbox"]
LICENSES = [ROOT / "LICENSE-APACHE", ROOT / "LICENSE-MIT"]
NPM_PLATFORMS = ["linux-x64", "linux-arm64", "darwin-arm64"]
TARGETS = {
    ("Linux", "x86_64"): "x86_64-unknown-linux-musl",
    ("Linux", "aarch64"): "aarch64-unknown-linux-musl",
    ("Darwin", "arm64"): "aarch64-apple-darwin",
}
# The locations in the Debian package, below /usr/share.
COMPLETIONS = {
    "bash": "bash-completion/completions/sekali",
    "zsh": "zsh/vendor-completions/_sekali",
    "fish": "fish/vendor_completions.d/sekali.fish",
}


class PackError(Exception):
    """A failure that is reported without a traceback."""


@dataclass(frozen=True)
class Binary:
    """A `sekali` executable, and what it needs in order to run."""

    path: Path
    target: str
    wheel_tags: list[str]
    # The C library that a Linux binary loads at run time, as npm spells it.
    shared_libc: str | None = None

    @property
    def is_linux(self) -> bool:
        return "linux" in self.target

    @property
    def is_arm(self) -> bool:
        return self.target.startswith("aarch64")


@dataclass(frozen=True)
class Job:
    """The input of a packer. `stage` is an empty folder for its temporary files."""

    binary: Binary
    stage: Path
    out: Path
    gzip_level: int


def run(*command: str | Path, cwd: Path = ROOT) -> str:
    """Runs a command and returns its output, untranslated so that it can be parsed."""
    env = {**os.environ, "LC_ALL": "C"}
    try:
        return subprocess.check_output(command, cwd=cwd, env=env, encoding="utf-8")
    except FileNotFoundError:
        raise PackError(f"{command[0]} is missing; install it") from None
    except subprocess.CalledProcessError:
        raise PackError(f"`{' '.join(map(str, command))}` failed") from None


def succeeds(*command: str | Path) -> bool:
    try:
        return subprocess.run(command, capture_output=True, check=False).returncode == 0
    except FileNotFoundError:
        return False


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")


def install(source: Path, destination: Path, mode: int = 0o644) -> None:
    destination.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, destination)
    destination.chmod(mode)


def install_licenses(folder: Path) -> None:
    for file in LICENSES:
        install(file, folder / file.name)


def write_tar(folder: Path, destination: Path, level: int) -> Path:
    def owned_by_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = "root"
        return entry

    with tarfile.open(destination, "w:gz", compresslevel=level) as archive:
        archive.add(folder, folder.name, filter=owned_by_root)
    return destination


def write_checksum(file: Path) -> None:
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    write(file.with_name(f"{file.name}.sha256"), f"{digest}  {file.name}\n")


def compile_binary() -> Path:
    target = TARGETS.get((platform.system(), platform.machine()))
    if target is None:
        raise PackError(f"packages exist only for {', '.join(TARGETS.values())}")
    libraries = run("rustc", "--print=target-libdir", f"--target={target}")
    if not Path(libraries.strip()).is_dir():
        raise PackError(f"run `rustup target add {target}`, or pass --binary")
    options = ["--profile=dist", "--locked", "--features=sqs", f"--target={target}"]
    run("cargo", "build", "--package=sekali-server", *options)
    metadata = json.loads(run("cargo", "metadata", "--no-deps", "--format-version=1"))
    return Path(metadata["target_directory"], target, "dist", "sekali")


def inspect_linux(path: Path) -> Binary:
    headers = run("readelf", "--file-header", "--program-headers", path)
    machine = re.search(r"Machine:.*(X86-64|AArch64)", headers)
    if machine is None:
        raise PackError(f"{path} is not built for x86-64 or ARM64")
    cpu = machine[1].lower().replace("-", "_")
    if "INTERP" not in headers:
        tags = [f"manylinux_2_17_{cpu}", f"musllinux_1_1_{cpu}"]
        return Binary(path, f"{cpu}-unknown-linux-musl", tags)
    # It needs this machine's libraries, so the tag must not promise portability.
    abi, libc = ("musl", "musl") if "ld-musl" in headers else ("gnu", "glibc")
    return Binary(path, f"{cpu}-unknown-linux-{abi}", [f"linux_{cpu}"], libc)


def inspect_macos(path: Path) -> Binary:
    oldest = re.search(r"minos (\d+)\.(\d+)", run("otool", "-l", path))
    if oldest is None or run("lipo", "-archs", path).strip() != "arm64":
        raise PackError(f"{path} is not built for macOS on ARM64")
    # pip matches only major versions, so 12.3 is rounded up to 13.
    major = int(oldest[1]) + (oldest[2] != "0")
    return Binary(path, "aarch64-apple-darwin", [f"macosx_{major}_0_arm64"])


def inspect(path: Path) -> Binary:
    if run(path, "--version").split()[:2] != ["sekali", VERSION]:
        raise PackError(f"{path} is not sekali {VERSION}, the version in Cargo.toml")
    return inspect_macos(path) if platform.system() == "Darwin" else inspect_linux(path)


def python_with_wheel() -> Path:
    """Returns a Python that has the `wheel` tool. The first call downloads the tool."""
    venv = ROOT / "target/packaging-python"
    python = venv / "bin/python"
    wanted, installed = HERE / "requirements.txt", venv / "requirements.txt"
    is_current = installed.exists() and installed.read_text() == wanted.read_text()
    if not (is_current and succeeds(python, "-m", "wheel", "version")):
        run(sys.executable, "-m", "venv", "--clear", venv)
        run(python, "-m", "pip", "install", "--disable-pip-version-check", "-r", wanted)
        install(wanted, installed)
    return python


def header_lines(fields: list[tuple[str, str]]) -> str:
    return "".join(f"{name}: {value}\n" for name, value in fields)


def pack_wheel(job: Job) -> list[Path]:
    """Packs the binary as a script, so that it starts without Python.

    maturin writes the same layout, but only for a binary that it compiles itself.
    """
    python = python_with_wheel()
    # Python spells 1.0.0-rc.1 as 1.0.0rc1.
    normalize = f"from packaging.version import Version; print(Version({VERSION!r}))"
    version = run(python, "-I", "-c", normalize).strip()
    tree = job.stage / "tree"
    info = tree / f"sekali-{version}.dist-info"
    install(job.binary.path, tree / f"sekali-{version}.data/scripts/sekali", 0o755)
    install_licenses(info / "licenses")
    metadata = [
        ("Metadata-Version", "2.4"),
        ("Name", "sekali"),
        ("Version", version),
        ("Summary", SUMMARY),
        ("Keywords", ",".join(KEYWORDS)),
        ("License-Expression", CARGO["license"]),
        *(("License-File", file.name) for file in LICENSES),
        ("Description-Content-Type", "text/markdown"),
    ]
    description = (HERE / "description.md").read_text()
    write(info / "METADATA", f"{header_lines(metadata)}\n{description}")
    layout = [
        ("Wheel-Version", "1.0"),
        ("Generator", "sekali-packaging"),
        ("Root-Is-Purelib", "false"),
        *(("Tag", f"py3-none-{tag}") for tag in job.binary.wheel_tags),
    ]
    write(info / "WHEEL", header_lines(layout))
    run(python, "-m", "wheel", "pack", tree, "--dest-dir", job.stage)
    [wheel] = job.stage.glob("*.whl")
    install(wheel, job.out / wheel.name)
    return [job.out / wheel.name]


def pack_npm(job: Job) -> list[Path]:
    """Packs the launcher, and the package with this platform's binary."""

    def pack(name: str, program: Path, path: str, fields: dict[str, object]) -> Path:
        tree = job.stage / name / "package"
        install(program, tree / path, 0o755)
        install(HERE / "description.md", tree / "README.md")
        install_licenses(tree)
        manifest = {
            "name": name,
            "version": VERSION,
            "description": SUMMARY,
            "license": CARGO["license"],
            **fields,
        }
        # A trusted publisher may only publish a package that names its repository.
        if repository := os.environ.get("GITHUB_REPOSITORY"):
            address = f"{os.environ['GITHUB_SERVER_URL']}/{repository}"
            manifest["repository"] = {"type": "git", "url": f"git+{address}.git"}
        write(tree / "package.json", json.dumps(manifest, indent=2) + "\n")
        return write_tar(tree, job.out / f"{name}-{VERSION}.tgz", job.gzip_level)

    launcher: dict[str, object] = {
        "keywords": KEYWORDS,
        "bin": {"sekali": "sekali.js"},
        "engines": {"node": ">=26"},
        "optionalDependencies": {f"sekali-{name}": VERSION for name in NPM_PLATFORMS},
    }
    system = "linux" if job.binary.is_linux else "darwin"
    cpu = "arm64" if job.binary.is_arm else "x64"
    native: dict[str, object] = {"os": [system], "cpu": [cpu], "preferUnplugged": True}
    if job.binary.shared_libc:
        native["libc"] = [job.binary.shared_libc]
    return [
        pack("sekali", HERE / "npm/sekali.js", "sekali.js", launcher),
        pack(f"sekali-{system}-{cpu}", job.binary.path, "sekali", native),
    ]


def pack_archive(job: Job) -> list[Path]:
    tree = job.stage / f"sekali-v{VERSION}-{job.binary.target}"
    install(job.binary.path, tree / "sekali", 0o755)
    install_licenses(tree)
    shutil.copytree(ROOT / "deploy", tree / "deploy")
    for name in ["README.md", "CHANGELOG.md"]:
        install(ROOT / name, tree / name)
    for shell in COMPLETIONS:
        write(tree / f"sekali.{shell}", run(job.binary.path, "completions", shell))
    return [write_tar(tree, job.out / f"{tree.name}.tar.gz", job.gzip_level)]


def debian_dependencies(job: Job) -> str:
    if job.binary.shared_libc is None:
        return "passwd, procps"
    # dpkg-shlibdeps refuses to run without this file.
    write(job.stage / "debian/control", "")
    output = run("dpkg-shlibdeps", "-O", "tree/usr/bin/sekali", cwd=job.stage)
    return "passwd, procps, " + output.strip().removeprefix("shlibs:Depends=")


def pack_deb(job: Job) -> list[Path]:
    tree = job.stage / "tree"
    share = tree / "usr/share"
    install(job.binary.path, tree / "usr/bin/sekali", 0o755)
    unit = (ROOT / "deploy/sekali.service").read_text()
    unit = unit.replace("/usr/local/bin/sekali", "/usr/bin/sekali")
    write(tree / "usr/lib/systemd/system/sekali.service", unit)
    licenses = [f"License: {CARGO['license']}", *(f.read_text() for f in LICENSES)]
    write(share / "doc/sekali/copyright", "\n\n".join(licenses))
    for shell, path in COMPLETIONS.items():
        write(share / path, run(job.binary.path, "completions", shell))
    for script in (HERE / "debian").iterdir():
        install(script, tree / "DEBIAN" / script.name, 0o755)
    architecture = "arm64" if job.binary.is_arm else "amd64"
    size = sum(file.stat().st_size for file in tree.rglob("*"))
    control = [
        ("Package", "sekali"),
        # A tilde sorts a pre-release before its release.
        ("Version", VERSION.replace("-", "~")),
        ("Architecture", architecture),
        ("Maintainer", "Sekali maintainers"),
        ("Installed-Size", str(size // 1024)),
        ("Depends", debian_dependencies(job)),
        # The unit reloads with /bin/kill, which is in procps.
        ("Recommends", "ca-certificates, procps"),
        ("Section", "net"),
        ("Priority", "optional"),
        ("Description", SUMMARY),
    ]
    write(tree / "DEBIAN/control", header_lines(control))
    deb = job.out / f"sekali_{VERSION}_{architecture}.deb"
    compression = ["-Zgzip", f"-z{job.gzip_level}"]
    run("dpkg-deb", "--root-owner-group", *compression, "--build", tree, deb)
    return [deb]


def container_engine() -> str | None:
    return next((name for name in ["docker", "podman"] if succeeds(name, "info")), None)


def pack_image(job: Job) -> list[Path]:
    engine = container_engine() or "docker"
    install(job.binary.path, job.stage / "sekali", 0o755)
    install_licenses(job.stage / "licenses")
    dockerfile = (ROOT / "deploy/Dockerfile").read_text()
    write(job.stage / "Dockerfile", f"{dockerfile}\nCOPY licenses /licenses\n")
    image = job.out / f"sekali-v{VERSION}-{job.binary.target}.image.tar"
    run(engine, "build", "--tag", f"sekali:{VERSION}", job.stage)
    # Podman does not overwrite an archive.
    image.unlink(missing_ok=True)
    run(engine, "save", "--output", image, f"sekali:{VERSION}")
    return [image]


PACKERS: dict[str, Callable[[Job], list[Path]]] = {
    "wheel": pack_wheel,
    "npm": pack_npm,
    "archive": pack_archive,
    "deb": pack_deb,
    "image": pack_image,
}


def stage_library(name: str, manifest: str, stage: Path) -> Path:
    """Copies a library without its tests, and checks its version."""
    tree = stage / "package"
    unwanted = shutil.ignore_patterns("tests", "node_modules", "dist", "__pycache__")
    shutil.copytree(ROOT / "libraries" / name, tree, ignore=unwanted)
    if f'"{VERSION}"' not in (tree / manifest).read_text():
        raise PackError(f"libraries/{name}/{manifest} must have the version {VERSION}")
    return tree


def pack_app_python(stage: Path, out: Path) -> Path:
    tree = stage_library("python", "pyproject.toml", stage)
    run(sys.executable, "-m", "venv", stage / "venv")
    options = ["--disable-pip-version-check", "--no-deps", f"--wheel-dir={stage}"]
    run(stage / "venv/bin/pip", "wheel", *options, tree)
    [wheel] = stage.glob("*.whl")
    install(wheel, out / wheel.name)
    return out / wheel.name


def pack_app_node(stage: Path, out: Path) -> Path:
    tree = stage_library("typescript", "package.json", stage)
    run("npm", "install", "--no-audit", "--no-fund", "--loglevel=error", cwd=tree)
    run("npm", "pack", "--loglevel=error", cwd=tree)
    [tarball] = tree.glob("*.tgz")
    # With a hyphen, `sekali-*.tgz` would match it too.
    package = out / f"sekali_app-{VERSION}.tgz"
    install(tarball, package)
    return package


def pack_app_php(stage: Path, out: Path) -> Path:
    tree = stage_library("php", "composer.json", stage)
    return Path(shutil.make_archive(str(out / f"sekali_app-{VERSION}"), "zip", tree))


def pack_app_ruby(stage: Path, out: Path) -> Path:
    tree = stage_library("ruby", "sekali-app.gemspec", stage)
    package = out / f"sekali_app-{VERSION}.gem"
    run("gem", "build", "--silent", "--output", package, cwd=tree)
    return package


# These need no binary, and fit every platform.
LIBRARIES: dict[str, Callable[[Path, Path], Path]] = {
    "app-python": pack_app_python,
    "app-node": pack_app_node,
    "app-php": pack_app_php,
    "app-ruby": pack_app_ruby,
}
KINDS = [*PACKERS, *LIBRARIES]


def obstacle(kind: str, binary: Binary | None) -> str | None:
    """Returns why this kind of package cannot be built here, or None if it can."""
    if kind == "app-node" and not shutil.which("npm"):
        return "it needs npm"
    if kind == "app-ruby" and not shutil.which("gem"):
        return "it needs Ruby"
    if binary is None:
        return None
    if kind in ("deb", "image") and not binary.is_linux:
        return "it needs Linux"
    if kind == "deb" and not shutil.which("dpkg-deb"):
        return "it needs dpkg-deb"
    if kind == "image" and (binary.shared_libc or not container_engine()):
        return "it needs a static binary, and a running Docker or Podman"
    return None


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="packaging/build", description=__doc__)
    parser.add_argument(
        "kinds",
        nargs="*",
        metavar="KIND",
        help=f"{', '.join(KINDS)} (default: all that this machine can build)",
    )
    parser.add_argument(
        "--binary",
        type=Path,
        metavar="PATH",
        help="pack this binary instead of compiling; it must run on this machine",
    )
    parser.add_argument(
        "--out",
        type=Path,
        default=ROOT / "dist",
        metavar="FOLDER",
        help="folder for the packages and their checksums (default: dist)",
    )
    parser.add_argument("--fast", action="store_true", help="compress only the wheel")
    arguments = parser.parse_args()
    for kind in arguments.kinds:
        if kind not in KINDS:
            parser.error(f"unknown kind {kind}; choose from {', '.join(KINDS)}")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    # Installed files must be readable by every user.
    os.umask(0o022)
    wanted = dict.fromkeys(arguments.kinds or KINDS)
    binary = None
    if wanted.keys() & PACKERS.keys():
        binary = inspect((arguments.binary or compile_binary()).resolve(strict=True))
    kinds = []
    for kind in wanted:
        reason = obstacle(kind, binary)
        if reason is None:
            kinds.append(kind)
        elif arguments.kinds:
            raise PackError(f"cannot build the {kind}: {reason}")
        else:
            print(f"skipped the {kind}: {reason}", file=sys.stderr)
    out = arguments.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    gzip_level = 0 if arguments.fast else 9

    def pack(kind: str) -> list[Path]:
        with tempfile.TemporaryDirectory(prefix="sekali-pack-") as stage:
            if binary is None or kind in LIBRARIES:
                return [LIBRARIES[kind](Path(stage), out)]
            return PACKERS[kind](Job(binary, Path(stage), out, gzip_level))

    with ThreadPoolExecutor() as pool:
        for files in pool.map(pack, kinds):
            for file in files:
                write_checksum(file)
                print(file)


if __name__ == "__main__":
    try:
        main()
    except (PackError, OSError) as error:
        sys.exit(f"error: {error}")
