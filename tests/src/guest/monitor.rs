//! A client of QMP, QEMU's control protocol. It ignores events.

use crate::dev::PATIENCE;
use crate::until;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

pub(super) struct Monitor(BufReader<TcpStream>);

impl Monitor {
    /// QEMU answers only when it has opened its disks.
    #[track_caller]
    pub(super) fn connect(address: SocketAddr) -> Self {
        let connect = || TcpStream::connect(address).map_err(|error| error.to_string());
        let stream = until("QEMU to listen", PATIENCE, connect);
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let mut monitor = Self(BufReader::new(stream));
        monitor.execute("qmp_capabilities", &json!({}));
        monitor
    }

    #[track_caller]
    pub(super) fn execute(&mut self, command: &str, arguments: &Value) -> Value {
        let request = json!({ "execute": command, "arguments": arguments }).to_string() + "\n";
        self.0.get_mut().write_all(request.as_bytes()).expect("QEMU listens");
        for line in (&mut self.0).lines().map_while(Result::ok) {
            let mut message: Value = serde_json::from_str(&line).expect("JSON");
            assert!(message["error"].is_null(), "{command}: {line}");
            if let Some(result) = message.get_mut("return") {
                return result.take();
            }
        }
        panic!("QEMU did not answer {command}");
    }

    #[track_caller]
    pub(super) fn until_status(&mut self, query: &str, status: &str) {
        until(&format!("{query} to say {status}"), PATIENCE, || {
            let answer = self.execute(query, &json!({}));
            if answer["status"] == status { Ok(()) } else { Err(answer.to_string()) }
        });
    }
}
