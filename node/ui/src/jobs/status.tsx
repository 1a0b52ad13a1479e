/** The phase of a job or the outcome of an attempt, with its colour. */

import { t } from "../texts";
import type { Outcome } from "./attempts";

const COLOURS: Partial<Record<Outcome, string>> = {
  running: "busy",
  succeeded: "ok",
  failed: "fail",
  interrupted: "warn",
};

export function Status({ of }: { of: Outcome }) {
  return <span class={`dot ${COLOURS[of] ?? ""}`}>{t.value.outcomeName(of)}</span>;
}
