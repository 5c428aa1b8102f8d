//! Runs filters in helper processes.
//!
//! The interpreter cannot be interrupted, and a failed allocation or a stack overflow ends its
//! process. So limits can only be enforced in a separate process. Helpers are reused, and a run
//! costs one round trip over a socket.

use std::collections::HashMap;
use std::io::{self, BufReader, ErrorKind, Read, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _, parent_id};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::{Filter, FilterError, FilterOutput, MAX_OUTPUT_BYTES};

/// The first argument of a helper process. Its memory limit and its server's process id follow.
const HELPER_FLAG: &str = "--sekali-filter-helper";
/// How many filters run at once. Further ones wait.
const MAX_HELPERS: usize = 8;
const STACK_BYTES: usize = 16 << 20;
/// A helper keeps the memory that it used, so it is not reused after a run that took this long.
const REUSE_WITHIN: Duration = Duration::from_millis(100);

static POOL: Mutex<HelperPool> = Mutex::new(HelperPool {
    limits: None,
    idle: Vec::new(),
    busy: 0,
});
static FREED: Condvar = Condvar::new();

/// Time and memory limits for jq filters.
/// Until [`FilterSandbox::enable`] is called, filters run in this process without limits.
///
/// ```no_run
/// // The first line of `main`.
/// # mod sekali { pub use sekali_sources as effect; }
/// sekali::effect::FilterSandbox::default().enable();
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FilterSandbox {
    /// How long one filter may take for one payload.
    pub timeout: Duration,
    /// How many bytes it may allocate. Only Linux enforces this.
    pub memory: usize,
}

impl Default for FilterSandbox {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(2),
            memory: 512 << 20,
        }
    }
}

impl FilterSandbox {
    /// Runs all further filters in helper processes, which are copies of this program. In a helper
    /// this call never returns, so make it first in `main`. A later call changes the limits.
    pub fn enable(self) {
        let mut arguments = std::env::args_os().skip(1);
        if arguments.next().is_some_and(|first| first == HELPER_FLAG) {
            let mut number = || arguments.next()?.to_str()?.parse().ok();
            let (memory, server) = (number(), number());
            serve(memory, server.unwrap_or_default());
        }
        pool().limits = Some(self);
    }
}

struct HelperPool {
    limits: Option<FilterSandbox>,
    idle: Vec<HelperProcess>,
    busy: usize,
}

fn pool() -> MutexGuard<'static, HelperPool> {
    POOL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a filter and blocks until it ends.
/// A multi-threaded runtime first moves this thread's other tasks elsewhere.
pub(super) fn run(
    filter: &Filter,
    wanted: FilterOutput,
    body: &[u8],
) -> Result<Vec<u8>, FilterError> {
    let Some(limits) = pool().limits else {
        return filter.evaluate(wanted, body).map_err(FilterError::Failed);
    };

    let run = || {
        let idle = {
            let mut pool = FREED
                .wait_while(pool(), |pool| pool.busy >= MAX_HELPERS)
                .unwrap_or_else(PoisonError::into_inner);
            pool.busy += 1;
            pool.idle.pop()
        };
        let (result, helper) = run_in(idle, limits, filter, wanted, body);
        let mut pool = pool();
        pool.busy -= 1;
        pool.idle.extend(helper);
        FREED.notify_one();
        result
    };

    // `block_in_place` panics on a current-thread runtime.
    if Handle::try_current()
        .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
    {
        tokio::task::block_in_place(run)
    } else {
        run()
    }
}

/// Runs a filter in the `idle` helper, or in a new one.
/// Returns the result, and the helper if it can be used again.
fn run_in(
    mut idle: Option<HelperProcess>,
    limits: FilterSandbox,
    filter: &Filter,
    wanted: FilterOutput,
    body: &[u8],
) -> (Result<Vec<u8>, FilterError>, Option<HelperProcess>) {
    // An idle helper is useless if it has exited, or if the limits have changed since its start.
    let idle = idle
        .take_if(|helper| helper.limits == limits && matches!(helper.process.try_wait(), Ok(None)));
    let is_new = idle.is_none();
    let mut helper = match idle.map_or_else(|| HelperProcess::start(limits), Ok) {
        Ok(helper) => helper,
        Err(error) => {
            return (
                Err(FilterError::Unfinished(format!(
                    "could not start a process for the filter: {error}"
                ))),
                None,
            );
        }
    };

    let began = Instant::now();
    match helper.ask(&filter.text, wanted, body) {
        Ok(result) => {
            // A first run also includes the start of the process, so its duration says nothing
            // about the memory in use.
            let is_reusable = is_new || began.elapsed() < REUSE_WITHIN;
            (
                result.map_err(FilterError::Failed),
                is_reusable.then_some(helper),
            )
        }
        Err(error) => (Err(helper.explain(&filter.text, &error)), None),
    }
}

struct HelperProcess {
    process: Child,
    socket: BufReader<UnixStream>,
    limits: FilterSandbox,
}

impl HelperProcess {
    fn start(limits: FilterSandbox) -> io::Result<Self> {
        let (socket, helper_socket) = UnixStream::pair()?;
        socket.set_read_timeout(Some(limits.timeout))?;
        socket.set_write_timeout(Some(limits.timeout))?;

        // This path leads to the running program even after an upgrade has replaced its file.
        let running_program = PathBuf::from("/proc/self/exe");
        let program = if running_program.exists() {
            running_program
        } else {
            std::env::current_exe()?
        };

        let process = Command::new(program)
            .args([HELPER_FLAG, &limits.memory.to_string()])
            .arg(std::process::id().to_string())
            // Otherwise mimalloc reserves a gigabyte before the limit is set.
            .env("MIMALLOC_ARENA_RESERVE", "32MiB")
            .stdin(OwnedFd::from(helper_socket))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Ctrl-C must not reach the helper, since the server needs it to finish its events.
            .process_group(0)
            .spawn()?;
        Ok(Self {
            process,
            socket: BufReader::new(socket),
            limits,
        })
    }

    fn ask(
        &mut self,
        text: &str,
        wanted: FilterOutput,
        body: &[u8],
    ) -> io::Result<Result<Vec<u8>, String>> {
        send(&self.socket, [&[wanted as u8], text.as_bytes(), body])?;
        let [output, problem] = receive(&mut self.socket)?;
        Ok(if problem.is_empty() {
            Ok(output)
        } else {
            Err(String::from_utf8_lossy_owned(problem))
        })
    }

    /// Determines why the helper did not answer.
    fn explain(mut self, text: &str, error: &io::Error) -> FilterError {
        let FilterSandbox { timeout, memory } = self.limits;
        if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) {
            return FilterError::Unfinished(format!(
                "{text}: the filter ran longer than {timeout:?} (worker.filter_timeout)"
            ));
        }
        let _ = self.process.kill();
        match self
            .process
            .wait()
            .ok()
            .and_then(|status| Signal::from_named_raw(status.signal()?))
        {
            Some(Signal::ABORT | Signal::SEGV | Signal::BUS) => FilterError::Failed(format!(
                "{text}: the filter needs more than {} MiB of memory (worker.filter_memory), or recurses too deeply",
                memory >> 20
            )),
            _ => FilterError::Unfinished(format!("{text}: the filter's process was killed")),
        }
    }
}

impl Drop for HelperProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The entry point of a helper process.
fn serve(memory: Option<u64>, server: u64) -> ! {
    for (resource, current) in [(Resource::Core, Some(0)), (Resource::Data, memory)] {
        // This fails only if a lower limit is in force.
        let _ = setrlimit(
            resource,
            Rlimit {
                current,
                ..getrlimit(resource)
            },
        );
    }

    // The interpreter panics if a size overflows. Aborting reports that as out of memory too.
    std::panic::set_hook(Box::new(|_| std::process::abort()));

    // The server passes its id, because it may have died before this line.
    let started = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(|| {
            let _ = answer_all();
            std::process::exit(0);
        });

    // A filter that never ends must not outlive a server that was killed.
    while started.is_ok() && u64::from(parent_id()) == server {
        std::thread::sleep(Duration::from_secs(1));
    }
    std::process::exit(1)
}

fn answer_all() -> io::Result<()> {
    let mut socket = BufReader::new(UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?));
    let mut filters = HashMap::new();
    loop {
        let [wanted, text, body] = receive(&mut socket)?;
        let wanted = if wanted == [FilterOutput::Truth as u8] {
            FilterOutput::Truth
        } else {
            FilterOutput::Json
        };
        let filter = filters
            .entry(text)
            .or_insert_with_key(|text| Filter::parse(&String::from_utf8_lossy(text)));
        let result = filter
            .as_ref()
            .map_err(String::clone)
            .and_then(|filter| filter.evaluate(wanted, &body));
        let [output, problem] = match &result {
            Ok(output) => [output, &[][..]],
            Err(problem) => [&[], problem.as_bytes()],
        }
        // Truncate to one byte over the limit, so that the server still sees that the output is too
        // large.
        .map(|part| &part[..part.len().min(MAX_OUTPUT_BYTES + 1)]);
        send(&socket, [output, problem])?;
    }
}

/// Sends a message of length-prefixed parts.
fn send<const N: usize>(socket: &BufReader<UnixStream>, parts: [&[u8]; N]) -> io::Result<()> {
    let mut message = Vec::new();
    for part in parts {
        message.extend(part.len().to_ne_bytes());
        message.extend(part);
    }
    socket.get_ref().write_all(&message)
}

fn receive<const N: usize>(socket: &mut impl Read) -> io::Result<[Vec<u8>; N]> {
    let mut parts = [const { Vec::new() }; N];
    for part in &mut parts {
        let mut len = 0_usize.to_ne_bytes();
        socket.read_exact(&mut len)?;
        *part = vec![0; usize::from_ne_bytes(len)];
        socket.read_exact(part)?;
    }
    Ok(parts)
}
