//! The command for each error, kind of job and released feature level.

use super::*;
use atelier_engine::text_to_image::JobSpec;
use atelier_proto::client::v1 as wire;
use atelier_state::{Command, Digest, FencingToken, JobId};

const LEVELS: [u32; 6] = [6, 13, 17, 25, 26, 27];

/// Each line has an error, the kinds of job that it applies to, and the command at each level.
const TABLE: &str = "
    stopped   IWPR  -      -      -      -             -              -
    handover  IWPR  Revoke Revoke Revoke Revoke        Revoke         Revoke
    unfit     IWPR  Revoke Revoke Revoke Revoke        Revoke         Revoke
    large     IWPR  Fail   Fail   Fail   TooLarge      TooLarge       TooLarge
    refused   IWPR  Fail!  Fail!  Fail!  End:Presumed! End:Presumed!  End:Presumed!
    outside   IWPR  Fail   Fail   Fail   End:Request   End:Request    End:Request
    storage   IWP   Fail   Fail   Fail   End:Storage   Defer:Storage  Defer:Storage
    storage   R     Fail   Fail   Fail   End:Storage   End:Storage    End:Storage
    healthy   I     Fail   Fail   Fail   End:Worker    End:Presumed   End:Presumed
    healthy   WP    Fail   Fail   Fail   End:Presumed  End:Presumed   End:Presumed
    healthy   R     Fail   Fail   Fail   End:Worker    End:Worker     End:Worker
    sick      I     Fail   Fail   Fail   End:Worker    Defer:Worker   Defer:Worker
    sick      WP    Fail   Fail   Fail   End:Presumed  Defer:Worker   Defer:Worker
    sick      R     Fail   Fail   Fail   End:Worker    End:Worker     End:Worker
    again     IWP   Fail   Fail   Fail   End:Presumed  Defer:Worker   Defer:Worker
    again     R     Fail   Fail   Fail   End:Presumed  End:Presumed   End:Presumed
    vanished  I     Fail   Fail   Fail   End:Worker    Defer:Worker   LoseLease
    vanished  WP    Fail   Fail   Fail   End:Presumed  Defer:Worker   LoseLease
    lethal    WP    Fail   Fail   Fail   End:Presumed  End:Presumed   LoseLease
    vanished  R     Fail   Fail   Fail   End:Worker    End:Worker     End:Worker";

/// The same on a rollout's candidate.
const ON_CANDIDATE: &str = "
    large     IW    Fail   Fail   FailExternal  TooLarge      TooLarge       TooLarge
    refused   IW    Fail!  Fail!  FailExternal! End:Presumed! End:Presumed!  End:Presumed!
    outside   IW    Fail   Fail   FailExternal  End:Request   End:Request    End:Request
    storage   IW    Fail   Fail   FailExternal  End:Storage   Defer:Storage  Defer:Storage
    again     I     Fail   Fail   Fail          End:Worker    End:Worker     End:Worker
    vanished  I     Fail   Fail   Fail          End:Worker    End:Worker     End:Worker
    healthy   W     Fail   Fail   FailExternal  End:Presumed  End:Presumed   End:Presumed
    sick      W     Fail   Fail   FailExternal  End:Presumed  End:Worker     End:Worker
    vanished  W     Fail   Fail   FailExternal  End:Presumed  Defer:Worker   LoseLease";

fn error_of(name: &str) -> WorkError {
    let text = || "text".to_owned();
    match name {
        "stopped" | "handover" => EngineError::Stopped.into(),
        "unfit" => EngineError::Unfit(text()).into(),
        "large" => WorkError::too_large(text(), 9),
        "refused" => EngineError::Refused(text()).into(),
        "outside" => EngineError::Interrupted(text()).into(),
        "storage" => WorkError::storage(text()),
        "vanished" | "lethal" => {
            WorkError::from(EngineError::Crashed(text())).with_symptom(Symptom::Vanished)
        }
        _ => EngineError::Failed(text()).into(),
    }
}

fn describe(command: &Command) -> String {
    let Some((fail, cause)) = command.failure() else { return command.kind().to_owned() };
    let cause = format!("{cause:?}").replace("PresumedRequest", "Presumed");
    let name = match command.kind() {
        "EndAttempt" => format!("End:{cause}"),
        "Defer" => format!("Defer:{cause}"),
        kind => kind.to_owned(),
    };
    name + if fail.permanent { "!" } else { "" }
}

fn decide(name: &str, kind: char, level: u32, is_on_candidate: bool) -> String {
    let kind = match kind {
        'I' => Kind::Image,
        'W' => Kind::ImageWithWeights,
        'P' => Kind::Pool,
        _ => Kind::Request,
    };
    let case = Case {
        lease: (JobId(1), FencingToken(2)),
        kind,
        level,
        is_on_candidate,
        number: if name == "lethal" { 33 } else { 1 },
        has_failed_before: name == "again",
        is_handed_over: name == "handover",
    };

    let error = error_of(name);
    let fitness =
        if ["healthy", "lethal"].contains(&name) { Fitness::Healthy } else { Fitness::Sick };
    let ending = case.ending(&error, case.needs_examination(&error).then_some(fitness), 3);
    let Some(command) = ending.map(|it| it.command_at(level, is_on_candidate)) else {
        return "-".to_owned();
    };

    assert!(command.features() <= level);
    assert_eq!(command.ending().map(|it| it.lease()), Some(case.lease));
    describe(&command)
}

#[test]
fn each_error_of_each_kind_of_job_has_its_command_at_each_level() {
    for (table, is_on_candidate) in [(TABLE, false), (ON_CANDIDATE, true)] {
        for line in table.lines().skip(1) {
            let words = Vec::from_iter(line.split_whitespace());
            for kind in words[1].chars() {
                let found = LEVELS.map(|level| decide(words[0], kind, level, is_on_candidate));
                assert_eq!(
                    found,
                    words[2..],
                    "{} of {kind}, candidate {is_on_candidate}",
                    words[0]
                );
            }
        }
    }
}

/// Only the errors that are blamed on a worker count towards its circuit breaker.
#[test]
fn an_error_of_a_job_with_a_controlnet_is_not_blamed_on_a_healthy_worker() {
    let command = |control: Option<wire::Control>, level: u32| {
        let asked = wire::TextToImage { prompt: "a cat".to_owned(), control, ..Default::default() };
        let spec = JobSpec::new(asked).expect("valid");
        let job = Assignment {
            job: JobId(1),
            token: FencingToken(2),
            kind: spec.kind().to_owned(),
            parameters: spec.encode(),
            number: 1,
            failures: 0,
            submitted_ms: 0,
            trace: None,
        };
        let (case, error) =
            (Case { level, ..Case::of(&job, &Part::default(), false) }, error_of("healthy"));
        let fitness = case.needs_examination(&error).then_some(Fitness::Healthy);
        describe(&case.ending(&error, fitness, 3).expect("it ends").command_at(level, false))
    };
    let file = Some(wire::Blob { digest: Digest([3; 32]).to_string(), bytes: 9 });
    let control = wire::Control { image: Digest([4; 32]).to_string(), file, ..Default::default() };

    assert_eq!(command(None, 25), "End:Worker");
    for level in 25..=atelier_state::limits::FEATURES {
        assert_eq!(command(Some(control.clone()), level), "End:Presumed", "at level {level}");
    }
}
