//! A job's warnings, from feature level 10 on.

use crate::story::check;
use atelier_state::limits::{TEXT_BYTES_MAX, WARNINGS_MAX};
use atelier_state::{JobId, Warning, warning};

#[test]
fn warnings_wait_for_their_level_and_a_repeat_keeps_the_first() {
    let state = check(
        "raise 9 -> done
         register n1 -> done
         submit j1 warnings=a -> refused: Unsupported(9)
         submit j2 -> accepted j2 at 4
         assign j2 n1 -> token 5
         complete j2 token=5 warnings=c -> refused: Unsupported(9)
         complete j2 token=5 -> done
         raise 10 -> done
         submit j1 warnings=a,b -> accepted j1 at 9
         submit j1 warnings=x -> repeat of j1 at 9
         assign j1 n1 -> token 11
         complete j1 token=11 warnings=c -> done",
    );
    let codes: Vec<_> =
        state.job(JobId(1)).expect("accepted").warnings().map(|it| &*it.code).collect();
    assert_eq!(codes, ["a", "b", "c"]);
}

#[test]
fn digest_covers_both_kinds_of_warning() {
    let digest = |request: &str, engine: &str| {
        let script = format!(
            "raise 10 -> done
             register n1 -> done
             submit j1 warnings={request} -> accepted j1 at 3
             assign j1 n1 -> token 4
             complete j1 token=4 warnings={engine} -> done"
        );
        check(&script).digest()
    };
    assert_ne!(digest("a", "b"), digest("x", "b"));
    assert_ne!(digest("a", "b"), digest("a", "x"));
}

#[test]
fn bounding_drops_repeats_shortens_texts_and_counts_the_overflow() {
    let with = |message: String| Warning { code: "c".to_owned(), field: String::new(), message };
    let numbered = |count: usize| warning::bounded((0..count).map(|at| with(at.to_string())));
    assert_eq!(numbered(WARNINGS_MAX).last().expect("not empty").message, "15");
    let overflowing = numbered(WARNINGS_MAX + 1);
    assert_eq!(overflowing.len(), WARNINGS_MAX);
    assert_eq!(overflowing.last().expect("not empty").message, "2 more warnings were omitted");

    let long = with(format!("a\n{}", "猫".repeat(400)));
    let [Warning { message, .. }] = &warning::bounded([long.clone(), long])[..] else {
        panic!("expected one warning");
    };
    assert!(message.len() <= TEXT_BYTES_MAX);
    assert!(message.starts_with("a 猫") && message.ends_with("猫..."), "{message}");
}
