//! A private mock of Amazon SQS: `moto`, from PyPI.

use std::process::Command;

use crate::process::{Process, folder};
use crate::python::program;

/// It needs no user of its own.
const USER: &str = "root";
/// Drains a queue and prints a line for each message: the idempotency key, a tab, the body.
const TAKE: &str = "
import sys, boto3
queue = boto3.resource('sqs', endpoint_url=sys.argv[1], region_name='us-east-1').Queue(sys.argv[2])
while messages := queue.receive_messages(MaxNumberOfMessages=10, MessageAttributeNames=['All']):
    for message in messages:
        print(message.message_attributes['idempotency-key']['StringValue'], message.body, sep='\\t')
        message.delete()
";
const CREATE: &str = "
import sys, boto3
client = boto3.client('sqs', endpoint_url=sys.argv[1], region_name='us-east-1')
attributes = {'FifoQueue': 'true'} if sys.argv[2].endswith('.fifo') else {}
client.create_queue(QueueName=sys.argv[2], Attributes=attributes)
";

/// A server with queues.
pub struct Sqs {
    _process: Process,
    port: u16,
}

impl Sqs {
    /// Starts a server.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn start() -> Self {
        let port = crate::free_port();
        let arguments = ["--host", "127.0.0.1", "--port", &port.to_string()].map(str::to_owned);
        let is_ready = || crate::listens(port);
        let program = program("moto_server");
        let process = Process::start(folder(USER), USER, &program, &arguments, is_ready);
        Self {
            _process: process,
            port,
        }
    }

    /// Returns the port that it listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Creates a queue. It is a FIFO queue if its name ends with `.fifo`.
    ///
    /// # Panics
    ///
    /// A server that cannot be reached fails the test.
    pub fn create(&self, name: &str) {
        self.python(CREATE, name);
    }

    /// Drains a queue and returns the idempotency key and body of each message.
    ///
    /// # Panics
    ///
    /// A server that cannot be reached fails the test.
    pub fn take(&self, name: &str) -> Vec<(String, String)> {
        let taken = self.python(TAKE, &queue(self.port, name));
        taken
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .map(|(key, body)| (key.to_owned(), body.to_owned()))
            .collect()
    }

    fn python(&self, code: &str, argument: &str) -> String {
        let server = format!("http://127.0.0.1:{}", self.port);
        let mut python = Command::new(program("python"));
        python.args(["-c", code, &server, argument]).envs(LOGIN);
        crate::run(&mut python)
    }
}

/// Fake credentials for clients. The server accepts any.
pub const LOGIN: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "not-a-real-key"),
    ("AWS_SECRET_ACCESS_KEY", "not-a-real-secret"),
];

/// Returns the URL of a queue on a local port.
pub fn queue(port: u16, name: &str) -> String {
    format!("http://127.0.0.1:{port}/123456789012/{name}")
}
