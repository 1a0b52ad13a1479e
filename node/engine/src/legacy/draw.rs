//! Lets an engine implement either `Engine::run` or its former name, `Engine::draw`.

use crate::port::{Engine, EngineError, EngineEvent, Output, Work};
use futures_util::future::BoxFuture;
use std::any::{TypeId, type_name};
use std::cell::Cell;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

thread_local! {
    /// The last engine type that used the default `draw` on this thread. Never reset, because it
    /// stays true of that type.
    static WITHOUT_DRAW: Cell<Option<TypeId>> = const { Cell::new(None) };
}

/// The default of `Engine::run`. It ends the recursion of an engine that implements neither.
pub(crate) fn run<E: Engine + ?Sized>(
    engine: &E,
    work: Work,
    events: mpsc::Sender<EngineEvent>,
    stop: CancellationToken,
) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
    if WITHOUT_DRAW.get() == Some(TypeId::of::<E>()) {
        let text = format!("{} cannot run work; implement `Engine::run` for it", type_name::<E>());
        return Box::pin(std::future::ready(Err(EngineError::Failed(text))));
    }
    engine.draw(work, events, stop)
}

/// The default of `Engine::draw`.
pub(crate) fn draw<E: Engine + ?Sized>(
    engine: &E,
    work: Work,
    events: mpsc::Sender<EngineEvent>,
    stop: CancellationToken,
) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
    WITHOUT_DRAW.set(Some(TypeId::of::<E>()));
    engine.run(work, events, stop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::port::{EngineState, Inputs};
    use bytes::Bytes;
    use futures_util::FutureExt;
    use std::collections::BTreeMap;
    use tokio::sync::watch;

    /// Implements `Engine` with at most one of `run` and `draw`.
    macro_rules! engine {
        ($name:ty $(, $method:ident, $body:expr)?) => {
            impl Engine for $name {
                $(fn $method(
                    &self,
                    work: Work,
                    events: mpsc::Sender<EngineEvent>,
                    stop: CancellationToken,
                ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
                    $body(self, work, events, stop)
                })?

                fn ready(&self) -> watch::Receiver<EngineState> {
                    watch::channel(EngineState::Loading { bytes: 0, total: 0 }).1
                }
            }
        };
    }

    struct OnlyRun;
    struct OnlyDraw;
    struct Neither;
    struct Wrapper;
    engine!(OnlyRun, run, |_, _, _, _| async { Ok(Vec::new()) }.boxed());
    engine!(OnlyDraw, draw, |_, _, _, _| async { Ok(Vec::new()) }.boxed());
    engine!(Neither);
    engine!(Wrapper, run, |_, work, events, stop| OnlyDraw.run(work, events, stop));

    /// Returns the results of `run` and of `draw`.
    fn call_both(engine: &dyn Engine) -> [Result<Vec<Output>, EngineError>; 2] {
        let work = Work {
            work: 1,
            token: None,
            kind: String::new(),
            parameters: Bytes::new(),
            inputs: Inputs::default(),
            lora_paths: BTreeMap::new(),
            checkpoint_steps: 0,
            resume: None,
        };
        let (events, stop) = (mpsc::channel(1).0, CancellationToken::new());
        [engine.run(work.clone(), events.clone(), stop.clone()), engine.draw(work, events, stop)]
            .map(|call| call.now_or_never().expect("the call is ready"))
    }

    #[test]
    fn an_engine_with_either_method_is_callable_through_both() {
        for engine in [&OnlyRun as &dyn Engine, &OnlyDraw, &Wrapper] {
            assert_eq!(call_both(engine), [Ok(Vec::new()), Ok(Vec::new())]);
        }
    }

    #[test]
    fn an_engine_with_neither_method_fails_with_the_remedy() {
        for result in call_both(&Neither) {
            let text = result.expect_err("no method is implemented").to_string();
            assert!(text.ends_with("Neither cannot run work; implement `Engine::run` for it"));
        }
    }
}
