//! Divides the process's file descriptors between listeners, so that idle connections cannot take
//! them all.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How many connections each listener holds at once.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    pub(crate) public: usize,
    /// The limit for the internal listener, and separately for the console.
    pub(crate) internal: usize,
}

/// How many descriptors are kept for files, the database and destinations, if there are plenty.
const RESERVE: usize = 1024;

impl ConnectionLimits {
    /// Raises the process's soft limit as far as `wanted` needs, and logs it if that is not
    /// possible.
    pub(crate) fn of_process(wanted: usize) -> Self {
        let limit = getrlimit(Resource::Nofile);
        let needed = wanted.saturating_mul(3).saturating_add(RESERVE) as u64;
        let raised = limit.maximum.map_or(needed, |hard| hard.min(needed));
        if limit.current.is_some_and(|soft| soft < raised) {
            // If this fails, the old limit stays.
            let _ = setrlimit(
                Resource::Nofile,
                Rlimit {
                    current: Some(raised),
                    ..limit
                },
            );
        }

        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(needed);
        let limits = Self::within(usize::try_from(descriptors).unwrap_or(usize::MAX), wanted);
        if limits.public < wanted {
            tracing::warn!(
                target: "sekali::http::descriptors",
                event = "listener.limit_lowered",
                descriptors,
                max_connections = limits.public,
                "server.max_connections is lowered to fit the limit on open files; raise that with ulimit -n or LimitNOFILE"
            );
        }
        limits
    }

    /// Divides the descriptors. A quarter of them, from 64 to [`RESERVE`], is kept back, and the
    /// three listeners share the rest.
    ///
    /// Example: of 1024 descriptors, 256 are kept back. If `wanted` is 4096, the internal listener
    /// and the console get 96 each, and webhooks get 576.
    fn within(descriptors: usize, wanted: usize) -> Self {
        let spare = descriptors.saturating_sub((descriptors / 4).clamp(64, RESERVE));
        let internal = (spare / 8)
            .max(spare.saturating_sub(wanted) / 2)
            .clamp(1, wanted);
        Self {
            public: spare.saturating_sub(2 * internal).clamp(1, wanted),
            internal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_descriptors_are_always_left() {
        for (descriptors, wanted, public, internal) in [
            (65_536, 4096, 4096, 4096),
            (1024, 4096, 576, 96),
            (1024, 2, 2, 2),
            (32, 4096, 1, 1),
        ] {
            assert_eq!(
                ConnectionLimits::within(descriptors, wanted),
                ConnectionLimits { public, internal }
            );
        }
    }
}
