//! Checks that every stored file and image has enough copies.

use atelier_client::{Finding, FindingLevel, InventoryScope, Survey};

use super::PATIENCE_EXAMINE;
use super::check::check;
use crate::cli::connection::context::Context;
use crate::cli::failure::{Failure, reason};
use crate::cli::output::json::cluster::CheckView;

/// Asks the most up-to-date node that can report it. Returns nothing if all nodes are too old.
pub(super) async fn diagnose(context: &Context, survey: &Survey) -> Vec<CheckView> {
    let answers = survey.answers.iter();
    let answers = answers.filter_map(|it| Some((it.status.as_ref().ok()?.applied_index, it)));
    let mut answers = Vec::from_iter(answers);
    answers.sort_by_key(|(applied, _)| std::cmp::Reverse(*applied));
    for (_, answer) in answers {
        match findings(context, &answer.address).await {
            Ok(None) => {}
            Ok(Some(findings)) => {
                let view = |it: Finding| check(None, &it.check, it.level, it.found, &it.fix);
                return findings.into_iter().map(view).collect();
            }
            Err(failure) => {
                let found = format!("cannot check the copies: {}", reason(&failure));
                let fix = "run `atelier doctor` again, with a larger --timeout if it timed out";
                return vec![check(None, "copies", FindingLevel::Warn, found, fix)];
            }
        }
    }
    Vec::new()
}

async fn findings(context: &Context, address: &str) -> Result<Option<Vec<Finding>>, Failure> {
    let client = context.client_of(address, PATIENCE_EXAMINE)?;
    Ok(client.inventory(InventoryScope::All).await?.map(|inventory| inventory.findings))
}
