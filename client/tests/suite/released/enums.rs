//! Builds every variant of every released enum, and matches each enum exhaustively.
//!
//! NEVER EDIT THIS FILE TO MAKE IT COMPILE. It is a user's program, written against the release at
//! commit d53dda1. If it stops compiling, the library has broken its users: change the library, by
//! adding methods and types instead of fields and variants. Test new API elsewhere.

use std::time::Duration;

use atelier_client::mutants::{self, Mutant};
use atelier_client::{
    ArtifactError, BatchOutcome, ConnectError, Error, FindingLevel, GenerateError, Phase,
    RefusalKind, Replacement, Role, SettingValue, Stage,
};

use super::structs::{ID, accepted, job, refusal, text, tried};

#[test]
fn enums_with_names_can_be_matched() {
    for value in [Phase::Queued, Phase::Leased, Phase::Succeeded, Phase::Failed, Phase::Cancelled] {
        let expected = match value {
            Phase::Queued => "queued",
            Phase::Leased => "leased",
            Phase::Succeeded => "succeeded",
            Phase::Failed => "failed",
            Phase::Cancelled => "cancelled",
        };
        assert_eq!(value.word(), expected);
    }
    for value in [Role::Voter, Role::Learner] {
        let expected = match value {
            Role::Voter => "voter",
            Role::Learner => "learner",
        };
        assert_eq!(value.word(), expected);
    }
    for value in [FindingLevel::Ok, FindingLevel::Warn, FindingLevel::Fail] {
        let expected = match value {
            FindingLevel::Ok => "ok",
            FindingLevel::Warn => "warn",
            FindingLevel::Fail => "fail",
        };
        assert_eq!(value.word(), expected);
    }
    for value in [Stage::Encode, Stage::Denoise, Stage::Decode, Stage::Other(text())] {
        let expected = match &value {
            Stage::Encode => "encode",
            Stage::Denoise => "denoise",
            Stage::Decode => "decode",
            Stage::Other(word) => word.as_str(),
        };
        assert_eq!(value.word(), expected);
    }

    assert_eq!(Phase::ALL.map(Phase::is_terminal), [false, false, true, true, true]);
}

#[test]
fn batch_enums_can_be_matched() {
    for value in [
        RefusalKind::Invalid,
        RefusalKind::AlreadyExists,
        RefusalKind::Full,
        RefusalKind::Unknown,
        RefusalKind::Unavailable,
        RefusalKind::Other,
    ] {
        let expected = match value {
            RefusalKind::Invalid => "invalid",
            RefusalKind::AlreadyExists => "already exists",
            RefusalKind::Full => "full",
            RefusalKind::Unknown => "unknown",
            RefusalKind::Unavailable => "unavailable",
            RefusalKind::Other => "refused",
        };
        assert_eq!(value.word(), expected);
    }

    for value in [BatchOutcome::Accepted(accepted()), BatchOutcome::Refused(refusal())] {
        let job = match value {
            BatchOutcome::Accepted(accepted) => accepted.job,
            BatchOutcome::Refused(refusal) => refusal.job,
        };
        assert_eq!(job, ID);
    }
}

#[test]
fn other_enums_can_be_matched() {
    for value in [SettingValue::Number(1_u64), SettingValue::Flag(true)] {
        let expected = match value {
            SettingValue::Number(number) => number.to_string(),
            SettingValue::Flag(flag) => flag.to_string(),
        };
        assert_eq!(value.to_string(), expected);
    }
    for value in [Replacement::Address(text()), Replacement::Learner(4_u64)] {
        let expected = match &value {
            Replacement::Address(address) => address.clone(),
            Replacement::Learner(node) => node.to_string(),
        };
        assert!(format!("{value:?}").contains(&expected));
    }
    for value in [Mutant::RetryWithNewId, Mutant::UnknownToldAsFailed] {
        let expected = match value {
            Mutant::RetryWithNewId => 1_u8,
            Mutant::UnknownToldAsFailed => 2_u8,
        };
        assert_eq!((value as u8, mutants::is(value)), (expected, false));
    }
}

#[test]
fn request_errors_can_be_matched() {
    for value in [
        Error::Invalid { message: text() },
        Error::NotFound { message: text() },
        Error::Conflict { message: text(), leader: Some(text()) },
        Error::AlreadyExists { message: text() },
        Error::Full { message: text(), retry_after: Some(Duration::ZERO) },
        Error::Unavailable { tried: vec![tried()], leader: Some(text()) },
        Error::NoLeader { tried: vec![tried()], leader: Some(text()) },
        Error::Deadline { tried: vec![tried()] },
        Error::UnknownOutcome { job: ID, tried: vec![tried()] },
        Error::UnknownChange { change: "text", tried: vec![tried()] },
        Error::Malformed { what: text() },
        Error::Internal { address: text(), code: text(), message: text() },
    ] {
        let expected = match &value {
            Error::Invalid { message } => message.clone(),
            Error::NotFound { message } => message.clone(),
            Error::Conflict { message, leader: _ } => message.clone(),
            Error::AlreadyExists { message } => message.clone(),
            Error::Full { message, retry_after: _ } => message.clone(),
            Error::Unavailable { tried, leader: _ } => tried[0].to_string(),
            Error::NoLeader { tried, leader: _ } => tried[0].to_string(),
            Error::Deadline { tried } => tried[0].to_string(),
            Error::UnknownOutcome { job, tried: _ } => job.to_string(),
            Error::UnknownChange { change, tried: _ } => (*change).to_owned(),
            Error::Malformed { what } => what.clone(),
            Error::Internal { address: _, code: _, message } => message.clone(),
        };
        assert!(value.to_string().contains(&expected), "{value}");
        assert!(value.leader().is_none_or(|leader: &str| leader == "text"));
    }
}

#[test]
fn other_errors_can_be_matched() {
    let invalid = || Error::Invalid { message: text() };
    for value in [
        ConnectError::NoEndpoints,
        ConnectError::TooManyEndpoints { got: 65_usize, max: 64_usize },
        ConnectError::Address { address: text(), reason: text() },
        ConnectError::Tls { reason: text() },
    ] {
        let expected = match &value {
            ConnectError::NoEndpoints => "endpoint".to_owned(),
            ConnectError::TooManyEndpoints { got, max: _ } => got.to_string(),
            ConnectError::Address { address, reason: _ } => address.clone(),
            ConnectError::Tls { reason } => reason.clone(),
        };
        assert!(value.to_string().contains(&expected), "{value}");
    }
    for value in [
        ArtifactError::Call(invalid()),
        ArtifactError::Digest { digest: text(), got: text(), address: text() },
        ArtifactError::Length { digest: text(), expected: 1_u64, got: 2_u64, address: text() },
    ] {
        let expected = match &value {
            ArtifactError::Call(error) => error.to_string(),
            ArtifactError::Digest { digest, got: _, address: _ } => digest.clone(),
            ArtifactError::Length { digest, expected: _, got: _, address: _ } => digest.clone(),
        };
        assert!(value.to_string().contains(&expected), "{value}");
    }
    for value in [
        GenerateError::Submit(invalid()),
        GenerateError::Watch { job: ID, source: invalid() },
        GenerateError::Fetch { job: ID, source: ArtifactError::from(invalid()) },
        GenerateError::Failed(Box::new(job())),
        GenerateError::Cancelled(Box::new(job())),
    ] {
        let expected = match &value {
            GenerateError::Submit(error) => error.to_string(),
            GenerateError::Watch { job, source: _ } => job.to_string(),
            GenerateError::Fetch { job, source: _ } => job.to_string(),
            GenerateError::Failed(job) => job.error.clone(),
            GenerateError::Cancelled(job) => job.job.to_string(),
        };
        assert!(value.to_string().contains(&expected), "{value}");
    }
}
