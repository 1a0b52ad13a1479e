//! A real S3 server on loopback.

use crate::{build_directory, free_ports, skip};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A MinIO server with one empty bucket. Dropping it kills the server and deletes its data.
///
/// Its methods panic when they fail.
pub struct Minio {
    child: Child,
    port: u16,
    directory: TempDir,
}

impl Minio {
    /// The bucket's name.
    pub const BUCKET: &str = "atelier";
    /// The access key id.
    pub const KEY_ID: &str = "test-key";
    /// The secret access key.
    pub const SECRET: &str = "test-secret/with+signs";

    /// Starts a server. If MinIO is not installed, it calls [`skip`] and returns `None`.
    #[must_use]
    pub fn start() -> Option<Minio> {
        if !program().is_file() {
            skip("MinIO is missing", "install micromamba and run .ci/setup");
            return None;
        }
        let directory = tempfile::tempdir().expect("a temporary directory");
        let bucket = directory.path().join("data").join(Self::BUCKET);
        fs::create_dir_all(bucket).expect("the bucket is created");
        let port = free_ports(1)[0];
        let mut minio = Minio { child: spawn(directory.path(), port), port, directory };
        minio.write_credentials(Self::SECRET);
        minio.wait_until_ready();
        Some(minio)
    }

    /// Returns `http://127.0.0.1:PORT`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Returns the bucket's `s3://` URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("s3://{}", Self::BUCKET)
    }

    /// Returns a file with the keys, in AWS's format.
    #[must_use]
    pub fn credentials_file(&self) -> PathBuf {
        self.directory.path().join("credentials")
    }

    /// Replaces the secret in [`Minio::credentials_file`]. Running nodes use it at once.
    pub fn write_credentials(&self, secret: &str) {
        let id = Self::KEY_ID;
        let text =
            format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n");
        fs::write(self.credentials_file(), text).expect("the credentials are written");
    }

    /// Returns the `[storage]` section of a node's configuration.
    #[must_use]
    pub fn settings_toml(&self) -> String {
        let (url, endpoint, file) = (self.url(), self.endpoint(), self.credentials_file());
        let file = file.display();
        format!("[storage]\nurl = '{url}'\nendpoint = '{endpoint}'\ncredentials_file = '{file}'\n")
    }

    /// Returns the server's data directory. An object is the folder `BUCKET/NAME` in it.
    #[must_use]
    pub fn data_directory(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Stops the process, so that requests hang.
    pub fn pause(&self) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::STOP).expect("MinIO is running");
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), options).expect("MinIO stops");
    }

    /// Continues after [`Minio::pause`].
    pub fn resume(&self) {
        kill_process(Pid::from_child(&self.child), Signal::CONT).expect("MinIO is running");
    }

    /// Kills the process, so that connections are refused.
    pub fn kill(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Starts the server again, with the same port and data.
    pub fn restart(&mut self) {
        self.kill();
        self.child = spawn(self.directory.path(), self.port);
        self.wait_until_ready();
    }

    fn wait_until_ready(&mut self) {
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.is_ready().unwrap_or(false) {
            let has_ended = self.child.try_wait().is_ok_and(|status| status.is_some());
            if has_ended || Instant::now() > deadline {
                let log = fs::read_to_string(self.directory.path().join("log"));
                panic!("MinIO did not start: {}", log.unwrap_or_default());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn is_ready(&self) -> io::Result<bool> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(b"GET /minio/health/cluster HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")?;
        let mut status = [0; 12];
        stream.read_exact(&mut status)?;
        Ok(status.ends_with(b" 200"))
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns where `.ci/setup` installs MinIO.
fn program() -> PathBuf {
    build_directory().with_file_name("minio").join("bin/minio")
}

fn spawn(directory: &Path, port: u16) -> Child {
    let log = File::create(directory.join("log")).expect("the log is created");
    Command::new(program())
        .args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")])
        .args(["--certs-dir", "certs", "data"])
        .current_dir(directory)
        .env_clear()
        .env("HOME", directory)
        .envs([("MINIO_ROOT_USER", Minio::KEY_ID), ("MINIO_ROOT_PASSWORD", Minio::SECRET)])
        .envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")))
        // Lets it use a directory on the root file system.
        .env("MINIO_CI_CD", "on")
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("the log is shared"))
        .stderr(log)
        .spawn()
        .expect("MinIO starts")
}
