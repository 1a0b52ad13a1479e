/** What needs a person, with what to do. Said aloud when it changes. */

import { t } from "../texts";
import { attention, type Callout } from "./attention";
import { findings } from "./state";

export function AttentionPanel() {
  const found = findings.seen.value.data;
  const callouts = attention(found?.findings ?? [], t.value);
  const isKnown = found !== null;
  const problem = findings.seen.value.problem;
  return (
    <section class="panel" aria-labelledby="attention-title">
      <div class="section-head"><h2 id="attention-title">{t.value.attentionTitle}</h2></div>
      <div aria-live="polite">
        {callouts.length === 0 && !problem && (
          <p class={isKnown ? "callout ok" : "empty"}>{isKnown ? t.value.attentionNone : t.value.attentionChecking}</p>
        )}
        {callouts.map((it) => <Card key={it.what} {...it} />)}
      </div>
      {problem && (
        <p class="hint">{problem.refusal === "missing" ? t.value.findingsMissing : t.value.findingsOutdated}</p>
      )}
    </section>
  );
}

function Card({ level, what, fix, originals, consequences }: Callout) {
  return (
    <div class={`callout ${level}`}>
      <span class="visually-hidden">{level === "fail" ? t.value.levelFail : t.value.levelWarn}: </span>
      <strong>{what}</strong>
      {fix && <span>{marked(fix)}</span>}
      {originals.length > 0 && (
        <details>
          <summary>{t.value.originalMessage}</summary>
          {originals.map((text) => <p key={text} lang="en">{marked(text)}</p>)}
        </details>
      )}
      {consequences && (
        <details>
          <summary>{t.value.consequences(consequences.length)}</summary>
          {consequences.map((it) => <Card key={it.what} {...it} />)}
        </details>
      )}
    </div>
  );
}

/** Commands stand between backticks, in the peers' texts too. */
function marked(text: string) {
  return text.split("`").map((part, at) => (at % 2 === 1 ? <code key={at} class="code">{part}</code> : part));
}
