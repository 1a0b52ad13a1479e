//! A TCP proxy that is slow and has unlimited buffers.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// Returns the address of a link to `http://host:port`, which lasts until the process ends.
///
/// The rate applies to each direction of each connection.
pub fn slow_link_to(address: &str, bytes_per_s: usize) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let link = format!("http://{}", listener.local_addr().expect("it is bound"));
    let target = address.trim_start_matches("http://").to_owned();

    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(server) = TcpStream::connect(&target) else { continue };
            trickle(&client, &server, bytes_per_s);
            trickle(&server, &client, bytes_per_s);
        }
    });
    link
}

/// Accepts everything at once, and passes it on slowly. A closed connection loses the rest.
fn trickle(from: &TcpStream, to: &TcpStream, bytes_per_s: usize) {
    let [mut from, mut to, closer] = [from, to, to].map(|it| it.try_clone().expect("a descriptor"));
    let (buffer, buffered) = mpsc::channel::<Vec<u8>>();

    thread::spawn(move || {
        let mut piece = vec![0; bytes_per_s / 10];
        while let Ok(length @ 1..) = from.read(&mut piece) {
            let _ = buffer.send(piece[..length].to_vec());
        }
        let _ = closer.shutdown(Shutdown::Both);
    });
    thread::spawn(move || {
        for piece in buffered {
            thread::sleep(Duration::from_secs_f64(piece.len() as f64 / bytes_per_s as f64));
            if to.write_all(&piece).is_err() {
                return;
            }
        }
    });
}
