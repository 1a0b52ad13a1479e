//! Uploads the input images and masks that the rows of a batch name.

use std::collections::BTreeMap;
use std::path::PathBuf;

use atelier_client::{Client, Source};

use super::file::Row;
use super::send::Numbered;
use crate::cli::failure::Failure;
use crate::cli::job::generate::{source, submission};

/// Uploaded images, by the paths of image and mask. Each batch uploads its own, because the cluster
/// soon deletes an image that no job refers to.
#[derive(Default)]
pub(super) struct InputImages(BTreeMap<(Option<PathBuf>, Option<PathBuf>), Source>);

impl InputImages {
    /// Turns rows into submissions, up to the first failure.
    pub(super) async fn attach_all(
        mut self,
        client: &Client,
        rows: Vec<Result<Row, Failure>>,
    ) -> (Vec<Numbered>, Option<Failure>) {
        let mut batch = Vec::new();
        for row in rows {
            match async { self.attach(client, row?).await }.await {
                Ok(numbered) => batch.push(numbered),
                Err(failure) => return (batch, Some(failure)),
            }
        }
        (batch, None)
    }

    async fn attach(&mut self, client: &Client, row: Row) -> Result<Numbered, Failure> {
        let Row { number, prompt, options } = row;
        let files = (options.image.clone(), options.mask.clone());
        let known = match self.0.get(&files) {
            Some(known) => Some(Source { strength: options.strength, ..known.clone() }),
            None => source(client, &options).await.map_err(|failure| failure.of_line(number))?,
        };
        if let Some(source) = &known {
            self.0.insert(files, source.clone());
        }
        let mut submission = submission(&prompt, &options);
        submission.parameters.source = known;
        Ok((number, submission))
    }
}
