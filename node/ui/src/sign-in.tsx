/** The sign-in form, and the key's name in the header. */

import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import { caller, keyRejected } from "./access";
import { ApiError } from "./api";
import { clearKept } from "./draw/kept";
import { signIn, signOut } from "./session";
import { t, whyOf } from "./texts";

/** Whether an anonymous user has asked for the form. */
export const wantsSignIn = signal(false);

const remember = signal(false);

export function SignIn() {
  const [key, setKey] = useState("");
  const [problem, setProblem] = useState<ApiError | "invalid" | null>(null);
  const submit = async (event: Event) => {
    event.preventDefault();
    try {
      setProblem((await signIn(key, remember.value)) ? null : "invalid");
    } catch (error) {
      setProblem(error instanceof ApiError ? error : new ApiError("unreachable", String(error)));
    }
  };
  return (
    <form class="panel sign-in" onSubmit={(event) => void submit(event)}>
      <h1>{t.value.signIn}</h1>
      <p>{keyRejected.value ? t.value.keyRejected : t.value.signInHint}</p>
      <div class="field">
        <label for="api-key">{t.value.apiKey}</label>
        <input
          id="api-key"
          type="password"
          required
          autocomplete="off"
          placeholder="atk_…"
          value={key}
          onInput={(event) => setKey(event.currentTarget.value)}
        />
      </div>
      <Remember />
      {!isSecureContext && <p class="problem">{t.value.keyUnencrypted}</p>}
      {problem && (
        <p class="problem" role="alert">
          {problem === "invalid" ? t.value.keyInvalid : whyOf(problem)}
        </p>
      )}
      <div class="buttons">
        <button type="submit" class="main">
          {t.value.signIn}
        </button>
        {caller.value?.role && (
          <button type="button" onClick={() => (wantsSignIn.value = false)}>
            {t.value.close}
          </button>
        )}
      </div>
    </form>
  );
}

function Remember() {
  return (
    <label class="check">
      <input
        type="checkbox"
        checked={remember.value}
        onChange={(event) => (remember.value = event.currentTarget.checked)}
      />
      {t.value.rememberKey}
    </label>
  );
}

export function Account() {
  const { key, role, anonymous } = caller.value ?? {};
  if (!role || (!key && anonymous === "admin")) return null;
  if (!key)
    return (
      <button type="button" class="quiet" onClick={() => (wantsSignIn.value = true)}>
        {t.value.signIn}
      </button>
    );
  return (
    <>
      <span class="served">{t.value.signedInAs(key.name, role)}</span>
      <button type="button" class="quiet" onClick={() => void clearKept().then(signOut)}>
        {t.value.signOut}
      </button>
    </>
  );
}
