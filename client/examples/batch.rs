//! Draws many pictures at once: every job is submitted, then each is waited for.
//!
//! A client is cheap to clone and all clones share their connections, so that calls run side by
//! side. Each job has its own end: one that fails says why, and the others go on.

use atelier_client::{Client, JobRequest, Options};
use futures_util::future::join_all;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(endpoints(), Options::default())?;

    let request = |seed: u64| {
        // The caller's own key: running this twice draws once.
        let key = format!("example-batch-{seed}");
        JobRequest::new("a cat on a blue background").seed(seed).idempotency_key(key)
    };
    let wanted: Vec<JobRequest> = (0..8).map(request).collect();

    let drawing = wanted.iter().map(|one| client.run(one, |_, _| ()));
    for (number, drawn) in join_all(drawing).await.into_iter().enumerate() {
        match drawn {
            Ok((job, images)) => {
                let file = format!("batch-{number}.png");
                std::fs::write(&file, &images[0].bytes)?;
                println!("{file}, by peer {}", job.node.unwrap_or_default());
            }
            Err(error) => eprintln!("picture {number}: {error}"),
        }
    }
    Ok(())
}

fn endpoints() -> Vec<String> {
    let given = std::env::var("ATELIER_ENDPOINTS").unwrap_or("http://127.0.0.1:7861".to_owned());
    given.split(',').map(str::to_owned).collect()
}
