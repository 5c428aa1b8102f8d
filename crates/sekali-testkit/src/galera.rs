//! A private cluster of MariaDB servers: Galera, where each member has all the data and takes
//! writes.

use tempfile::TempDir;

use crate::mysql::{Flavor, MySql};

const LIBRARY: &str = "/usr/lib/galera/libgalera_smm.so";
const SETTINGS: &[&str] = &[
    "--binlog-format=ROW",
    "--innodb-autoinc-lock-mode=2",
    "--wsrep-on=ON",
    "--wsrep-cluster-name=sekali",
    "--wsrep-node-address=127.0.0.1",
    "--wsrep-sst-method=rsync",
];

/// A cluster.
pub struct Galera {
    members: Vec<Member>,
}

struct Member {
    /// The ports for clients, group communication, incremental transfers and snapshot transfers.
    ports: [u16; 4],
    state: State,
}

enum State {
    Up(MySql),
    /// Killed. Its folder is kept for the next start.
    Down(TempDir),
    /// Starting, stopping, or not started yet.
    Between,
}

impl Galera {
    /// Starts a cluster with `len` members.
    ///
    /// # Panics
    ///
    /// A member that cannot be started fails the test.
    pub fn start(len: usize) -> Self {
        assert!(
            std::path::Path::new(LIBRARY).is_file(),
            "Galera is missing: install it with `apt-get install galera-4`"
        );
        // A new member gets its first copy of the data through rsync.
        crate::program("rsync", "rsync", &[]);

        let member = |_| Member {
            ports: std::array::from_fn(|_| crate::free_port()),
            state: State::Between,
        };
        let mut cluster = Self {
            members: (0..len).map(member).collect(),
        };

        for member in 0..len {
            let folder = Flavor::MariaDb.initialize();
            cluster.run(member, folder, member == 0);
        }
        cluster
    }

    /// Returns how many members there are, whether they run or not.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns whether the cluster has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns a member.
    ///
    /// # Panics
    ///
    /// Panics if the member is down.
    pub fn member(&self, member: usize) -> &MySql {
        match &self.members[member].state {
            State::Up(server) => server,
            State::Down(_) | State::Between => panic!("member {member} is down"),
        }
    }

    /// Returns a running member.
    ///
    /// # Panics
    ///
    /// Panics if all members are down.
    pub fn any(&self) -> &MySql {
        self.members
            .iter()
            .find_map(|member| match &member.state {
                State::Up(server) => Some(server),
                State::Down(_) | State::Between => None,
            })
            .expect("a member runs")
    }

    /// Kills a member. The others keep running.
    ///
    /// # Panics
    ///
    /// Panics if the member is already down.
    pub fn kill(&mut self, member: usize) {
        let state = &mut self.members[member].state;
        let State::Up(server) = std::mem::replace(state, State::Between) else {
            panic!("member {member} is down already");
        };
        let (folder, _) = server.kill();
        *state = State::Down(folder);
    }

    /// Restarts a killed member, which catches up from the others.
    ///
    /// # Panics
    ///
    /// Panics if the member is running or does not start.
    pub fn resume(&mut self, member: usize) {
        let state = &mut self.members[member].state;
        let State::Down(folder) = std::mem::replace(state, State::Between) else {
            panic!("member {member} is already running");
        };
        self.run(member, folder, false);
    }

    fn run(&mut self, member: usize, folder: TempDir, is_first: bool) {
        let groups: Vec<String> = self
            .members
            .iter()
            .map(|member| format!("127.0.0.1:{}", member.ports[1]))
            .collect();
        let [port, group, increments, snapshots] = self.members[member].ports;

        let mut arguments: Vec<String> = SETTINGS.iter().map(|text| (*text).to_owned()).collect();
        arguments.extend([
            format!("--wsrep-provider={LIBRARY}"),
            format!("--wsrep-node-name=member-{member}"),
            format!("--wsrep-cluster-address=gcomm://{}", groups.join(",")),
            format!("--wsrep-sst-receive-address=127.0.0.1:{snapshots}"),
            format!(
                "--wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:{group};\
                 ist.recv_addr=127.0.0.1:{increments};gcache.size=16M;pc.recovery=no"
            ),
        ]);
        if is_first {
            arguments.push("--wsrep-new-cluster".to_owned());
        }

        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.members[member].state =
            State::Up(MySql::resume(Flavor::MariaDb, folder, port, &arguments));
    }
}
