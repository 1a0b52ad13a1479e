/** The prompt's field. It grows with its text, and estimates the number of tokens. */

import { useEffect, useRef } from "preact/hooks";
import { t } from "../texts";
import { change, fillings, form, openDialog } from "./form-state";
import { stepThroughHistory } from "./history";
import { pasteParameters } from "./received";
import { estimateTokens, fitOf, TOKENS_MAX } from "./tokens";
import { resetForm } from "./undo";

export function PromptBox({ fault }: { fault: string | undefined }) {
  const box = useRef<HTMLTextAreaElement>(null);
  const { prompt } = form.value;
  const filled = fillings.value;
  useEffect(() => {
    if (filled > 0) box.current?.focus();
  }, [filled]);
  return (
    <div class="field">
      <div class="prompt-head">
        <label for="prompt">{t.value.prompt}</label>
        <button type="button" class="quiet" onClick={() => (openDialog.value = "history")}>
          {t.value.promptHistory}
        </button>
        <button type="button" class="quiet" onClick={() => (openDialog.value = "presets")}>
          {t.value.presets}
        </button>
        <button type="button" class="quiet" title={t.value.resetHint} onClick={resetForm}>
          {t.value.reset}
        </button>
      </div>
      <div class="growing" data-text={prompt}>
        <textarea
          id="prompt"
          ref={box}
          rows={3}
          value={prompt}
          placeholder={t.value.promptHint}
          aria-invalid={fault !== undefined}
          aria-describedby="prompt-fault prompt-length"
          onInput={(event) => change({ prompt: event.currentTarget.value })}
          onKeyDown={handleShortcut}
          onPaste={pasteParameters}
        />
      </div>
      <span class="fault" id="prompt-fault" role={fault ? "alert" : undefined}>
        {fault ?? ""}
      </span>
      <PromptLength prompt={prompt} />
    </div>
  );
}

function handleShortcut(event: KeyboardEvent): void {
  if (event.altKey && (event.key === "ArrowUp" || event.key === "ArrowDown")) {
    event.preventDefault();
    change({ prompt: stepThroughHistory(form.value.prompt, event.key === "ArrowUp" ? 1 : -1) });
  }
}

function PromptLength({ prompt }: { prompt: string }) {
  const tokens = estimateTokens(prompt);
  const fit = fitOf(tokens);
  return (
    <p id="prompt-length" class={`prompt-length ${fit}`} title={t.value.tokensHint}>
      <span role="status">
        {{ fits: "", near: t.value.tokensNear, over: t.value.tokensOver }[fit]}
      </span>{" "}
      {tokens > 0 && t.value.tokens(tokens, TOKENS_MAX)}
    </p>
  );
}
