/** Words the server's findings for the Attention panel. The rules are in `node/health`. */

import type { Texts } from "../texts/en";
import type { Finding, Level } from "../wire";

export interface Callout {
  level: Exclude<Level, "ok">;
  what: string;
  fix: string;
  /** Quoted errors that exist only in English. */
  originals: string[];
}

/** Returns the failures, then the warnings. */
export function attention(findings: Finding[], t: Texts): Callout[] {
  const callouts = findings.filter(({ level }) => level !== "ok").map((it) => callout(it, t));
  return ["fail", "warn"].flatMap((level) => callouts.filter((it) => it.level === level));
}

function callout(finding: Finding, t: Texts): Callout {
  const check = t.diagnostic(finding.check, finding.check_details);
  const found = t.diagnostic(finding.found, finding.found_details);
  return {
    level: finding.level === "fail" ? "fail" : "warn",
    what: finding.cluster_wide
      ? t.findingOfCluster(check, found)
      : t.findingOf(finding.node, check, found),
    fix: t.diagnostic(finding.fix, finding.fix_details),
    originals: t.untranslatedErrors([...finding.found_details, ...finding.fix_details]),
  };
}
