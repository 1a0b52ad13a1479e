//! Lets the operator choose between newer, incomplete backups and an older, complete one.

use std::io::{BufRead, IsTerminal, stderr, stdin};

use anyhow::{Context, Result, bail};
use atelier_backup::{StoredBackup, age, condition};

const PROBLEM: &str = "the newest backup is incomplete, and an older one is complete:";

/// Returns the place of the chosen backup. `choices` begins with the newest, and ends with the
/// newest complete one.
///
/// # Errors
/// When there is no terminal or no valid answer; the text lists the choices and their flags.
pub(super) fn ask(choices: &[StoredBackup], now_ms: u64) -> Result<&str> {
    let line = |(number, backup): (usize, &StoredBackup)| {
        let (place, made, entry) = (&backup.place, age(backup.made_ms, now_ms), backup.log_index);
        format!("\n  {number}. {place}\n     made {made}, log entry {entry}, {}", condition(backup))
    };
    let listed: String = (1..).zip(choices).map(line).collect();
    let newest = match choices[0].damage.is_empty() {
        true => "--allow-missing restores the newest, without what it lacks\n  ",
        false => "",
    };
    let flags = format!(
        "nothing was changed; repeat the command with one of these:\n  \
         {newest}--newest-complete restores the complete one, and loses every change after it\n  \
         --from PLACE restores the backup that you name"
    );
    if !stdin().is_terminal() || !stderr().is_terminal() {
        bail!("{PROBLEM}{listed}\n{flags}");
    }
    eprint!(
        "{PROBLEM}{listed}\nAn older backup loses every change after it.\n\
         Type the number of the backup to use, or nothing to cancel: "
    );
    let answer = stdin().lock().lines().next().transpose().context("cannot read the answer")?;
    let number = answer.and_then(|answer| answer.trim().parse::<usize>().ok());
    let chosen = number.and_then(|number| choices.get(number.checked_sub(1)?));
    Ok(&chosen.with_context(|| format!("no backup was chosen, and {flags}"))?.place)
}
