//! Generates one image and writes it: `cargo run --example generate -- "a cat on a blue background"`.
//!
//! `ATELIER_ENDPOINTS` names any of the cluster's nodes, separated by commas; the rest is found.

use atelier_client::{Client, JobRequest, Options};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let prompt = std::env::args().nth(1).unwrap_or("a cat on a blue background".to_owned());
    let client = Client::connect(endpoints(), Options::default())?;

    let request = JobRequest::new(prompt).tenant("examples");
    let (job, images) = client
        .run(&request, |job, event| match &event.progress {
            Some(at) => eprintln!("{} {} of {}", at.stage.word(), at.step, at.steps),
            None => eprintln!("{}", job.phase()),
        })
        .await?;
    for warning in job.warnings() {
        eprintln!("warning: {warning}");
    }

    std::fs::write("image.png", &images[0].bytes)?;
    println!("image.png, seed {}", job.seed().unwrap_or_default());
    Ok(())
}

fn endpoints() -> Vec<String> {
    let given = std::env::var("ATELIER_ENDPOINTS").unwrap_or("http://127.0.0.1:7861".to_owned());
    given.split(',').map(str::to_owned).collect()
}
