//! `/ws`, through the real server and a real client.

use super::*;
use crate::{Bounds, serve};
use atelier_engine::port::Preview;
use atelier_net::system::TonicDial;
use atelier_proto::credentials::{Fingerprint, new_key};
use atelier_state::auth::AuthChange;
use atelier_state::command::ChangeAuth;
use atelier_state::{Revoke, RevokeReason};
use futures_util::StreamExt;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// For what should happen at once; generous, since the machine may be busy.
const SOON: Duration = Duration::from_secs(60);
const ME: &str = "/ws?clientId=me";

/// Dropping it cuts its connections, as a crash would.
struct Server {
    address: SocketAddr,
    _task: AbortOnDropHandle<()>,
}

struct Client(WebSocketStream<TcpStream>);

impl Studio {
    async fn listen(&self) -> Server {
        self.listen_within(Bounds::default()).await
    }

    async fn listen_within(&self, bounds: Bounds) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let server = serve(self.router.clone(), listener, None, CancellationToken::new(), bounds);
        Server { address, _task: AbortOnDropHandle::new(tokio::spawn(server)) }
    }

    /// Returns another node of the cluster, which has a copy of every result.
    async fn other_node(&self) -> Studio {
        let other = Studio(door_of(world_of(self.log.clone(), Arc::new(TonicDial))));
        other.result().await;
        other
    }
}

impl Server {
    async fn dial(&self, path: &str, headers: &[(&'static str, &str)]) -> Result<Client, Error> {
        let mut request = format!("ws://{}{path}", self.address).into_client_request()?;
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().expect("a value"));
        }
        Ok(Client(client_async(request, TcpStream::connect(self.address).await?).await?.0))
    }

    async fn connect(&self, path: &str) -> Client {
        self.dial(path, &[]).await.expect("a socket")
    }

    async fn refusal(&self, path: &str, headers: &[(&'static str, &str)]) -> u16 {
        match self.dial(path, headers).await.err() {
            Some(Error::Http(response)) => response.status().as_u16(),
            other => panic!("expected a refusal, got {other:?}"),
        }
    }
}

impl Client {
    /// Returns the next message that is no ping; `None` if the connection has ended.
    async fn message(&mut self) -> Option<Message> {
        loop {
            match tokio::time::timeout(SOON, self.0.next()).await.expect("in time")?.ok()? {
                Message::Ping(_) => {}
                message => return Some(message),
            }
        }
    }

    async fn json(&mut self) -> Value {
        let message = self.message().await.expect("it is open");
        serde_json::from_str(message.to_text().expect("text")).expect("JSON")
    }

    /// Returns the next event that is no `status`.
    async fn event(&mut self) -> Value {
        loop {
            let event = self.json().await;
            if event["type"] != "status" {
                return event;
            }
        }
    }

    /// Returns the types of the events before the next end, all of which must be one prompt's.
    async fn until_end_of(&mut self, id: &str) -> Vec<String> {
        let mut types = Vec::new();
        loop {
            let event = self.event().await;
            assert_eq!(event["data"]["prompt_id"], id, "{event}");
            if event["type"] == "executing" && event["data"]["node"].is_null() {
                return types;
            }
            types.push(text(&event["type"]));
        }
    }

    async fn close_code(&mut self) -> Option<u16> {
        loop {
            if let Message::Close(frame) = self.message().await? {
                return Some(frame?.code.into());
            }
        }
    }
}

#[tokio::test]
async fn a_socket_follows_a_prompt_of_another_node_and_hides_its_first_attempt() {
    let door = studio();
    let other = door.other_node().await;
    let server = other.listen().await;
    let mut client = server.connect(ME).await;
    let status = json!({ "status": { "exec_info": { "queue_remaining": 0 } }, "sid": "me" });
    assert_eq!(client.json().await, json!({ "type": "status", "data": status }));
    let strangers = json!({ "prompt": graph(0), "client_id": "stranger" });
    door.fail(door.start(door.accepted(post("/prompt", &strangers)).await.1));

    let (id, job) = door.prompted(1).await;
    let (_, token) = door.start(job);
    let start = client.event().await;
    assert_eq!(
        (&start["type"], &start["data"]["prompt_id"]),
        (&json!("execution_start"), &json!(id))
    );
    assert_eq!(client.event().await["type"], "execution_cached");
    door.commit(Command::Revoke(Revoke { job, token, reason: RevokeReason::Silent }));
    door.succeed(door.start(job)).await;

    let executed = client.event().await;
    assert_eq!(client.until_end_of(&id).await, ["execution_success"]);
    let entry = &other.get(&format!("/history/{id}")).await.json()[&id];
    assert_eq!((&executed["type"], &executed["data"]["node"]), (&json!("executed"), &json!("9")));
    assert_eq!(executed["data"]["output"], entry["outputs"]["9"]);
}

#[tokio::test]
async fn every_outcome_ends_once() {
    let door = studio();
    let server = door.listen().await;
    let mut client = server.connect("/pools/studio/api/ws?clientId=me").await;
    let begun = ["execution_start", "execution_cached"];

    let (id, job) = door.prompted(1).await;
    door.fail(door.start(job));
    assert_eq!(client.until_end_of(&id).await, [&begun[..], &["execution_error"]].concat());
    let (id, _) = door.prompted(2).await;
    door.post("/queue", &json!({ "clear": true })).await;
    assert_eq!(client.until_end_of(&id).await, [&begun[..], &["execution_interrupted"]].concat());
    let (id, job) = door.prompted(3).await;
    door.succeed(door.start(job)).await;
    let expected = [&begun[..], &["executed", "execution_success"]].concat();
    assert_eq!(client.until_end_of(&id).await, expected);
}

#[tokio::test]
async fn steps_become_progress_and_previews() {
    let door = studio();
    let server = door.listen().await;
    let (id, job) = door.prompted(1).await;
    let writer = door.board.begin(job, door.start(job).1);
    let mut client = server.connect(ME).await;
    let png = crate::png_of_tests(8, 8);
    let preview = Preview::new(png.clone());
    writer.publish(EngineStep { stage: "node:1".to_owned(), preview, ..step(3) });

    let node = json!({ "node": "1", "display_node": "1", "prompt_id": id });
    assert_eq!(client.event().await["data"]["nodes"]["1"]["state"], "running");
    assert_eq!(client.event().await, json!({ "type": "executing", "data": node }));
    assert_eq!(client.event().await["data"]["nodes"]["1"]["value"], 3);
    let progress = json!({ "node": "1", "value": 3, "max": 8, "prompt_id": id });
    assert_eq!(client.event().await, json!({ "type": "progress", "data": progress }));
    let frame = client.message().await.expect("a preview").into_data();
    assert_eq!(frame, [&[0, 0, 0, 1, 0, 0, 0, 2][..], &png[..]].concat());
}

#[tokio::test]
async fn a_client_that_reconnects_gets_the_end_that_it_missed_and_no_older_one() {
    let door = studio();
    let server = door.listen().await;
    let mut client = server.connect(ME).await;
    let (old, job) = door.prompted(1).await;
    door.succeed(door.start(job)).await;
    client.until_end_of(&old).await;
    let (id, job) = door.prompted(2).await;

    drop(server);
    assert_eq!(client.close_code().await, None, "the connection is cut");
    door.succeed(door.start(job)).await;

    let other = door.other_node().await;
    let server = other.listen().await;
    let mut client = server.connect(ME).await;
    assert_eq!(client.until_end_of(&id).await, ["executed", "execution_success"]);
}

#[tokio::test]
async fn of_overlapping_prompts_only_acknowledged_ends_are_left_out() {
    let door = studio();
    let server = door.listen().await;
    let mut client = server.connect(ME).await;
    let (first, second) = (door.prompted(1).await, door.prompted(2).await);
    door.fail(door.start(first.1));
    client.until_end_of(&first.0).await;
    client.0.close(None).await.expect("sent");
    while client.message().await.is_some() {}

    door.fail(door.start(second.1));
    door.prompted(3).await;

    assert_eq!(server.connect(ME).await.until_end_of(&second.0).await, ["execution_error"]);
}

#[tokio::test]
async fn the_socket_at_the_root_needs_no_default_pool() {
    let door = studio();
    door.commit(Command::pools(PoolChange::Add("b".into(), Protocol::ComfyUi, Author::default())));
    let server = door.listen().await;
    let mut client = server.connect(ME).await;
    let (id, job) = door.accepted(post("/pools/studio/prompt", &prompt(1))).await;
    door.fail(door.start(job));
    assert_eq!(client.until_end_of(&id).await.len(), 3);
}

#[tokio::test]
async fn a_socket_is_for_one_tenant_and_closes_with_its_key() {
    let door = shared_studio();
    let server = door.listen().await;
    assert_eq!(server.refusal(ME, &[]).await, 401);
    let key = new_key(&[ADA.1; _]);
    let mut client =
        server.dial(ME, &[("authorization", &format!("Bearer {key}"))]).await.expect("a socket");
    let (_, bobs) = door.accepted(by(BOB, post("/prompt", &prompt(1)))).await;
    door.fail(door.start(bobs));
    let (id, job) = door.accepted(by(ADA, post("/prompt", &prompt(1)))).await;
    door.fail(door.start(job));
    client.until_end_of(&id).await;

    let change = AuthChange::Revoke(Fingerprint::of_key(&key).expect("a key").id);
    door.commit(Command::ChangeAuth(ChangeAuth { change, author: Author::default() }.into()));
    assert_eq!(client.close_code().await, Some(1008));
}

#[tokio::test]
async fn another_origin_is_refused_and_shutdown_closes_the_socket() {
    let door = studio();
    let server = door.listen().await;
    assert_eq!(server.refusal(ME, &[("origin", "http://elsewhere.example")]).await, 403);
    assert_eq!(server.refusal("/pools/nope/ws", &[]).await, 404);
    let own = format!("http://{}", server.address);
    let mut client = server.dial("/ws", &[("origin", &own)]).await.expect("a socket");
    assert_eq!(text(&client.json().await["data"]["sid"]).len(), 32);
    door.leaving.send_replace(true);
    assert_eq!(client.close_code().await, Some(1001));
}

#[tokio::test]
async fn sockets_and_their_messages_are_limited() {
    let door = studio();
    let server = door.listen_within(Bounds::with_connections(1)).await;
    let mut client = server.connect(ME).await;
    client.json().await;
    assert_eq!(door.front.open_calls(), 1);
    assert!(server.dial(ME, &[]).await.is_err(), "a socket keeps its place as a connection");
    futures_util::SinkExt::send(&mut client.0, Message::text("x".repeat(65 * 1024))).await.ok();
    assert!(client.message().await.is_none());

    let caller = crate::request::caller_of(&HeaderMap::new(), Some([127, 0, 0, 1].into()));
    let enter = || door.front.enter_socket(caller.clone(), CancellationToken::new()).ok();
    let held = Vec::from_iter(std::iter::from_fn(enter));
    let server = door.listen().await;
    assert_eq!((held.len(), server.refusal(ME, &[]).await), (1_024, 503));
    assert!(server.dial(ME, &[("x-forwarded-for", "10.0.0.7")]).await.is_ok());
    door.prompted(1).await;
}
