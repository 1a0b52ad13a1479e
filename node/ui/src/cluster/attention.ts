/** Words the server's findings for the Attention panel. The rules are in `node/health`. */

import type { Texts } from "../texts/en";
import type { Finding, Level } from "../wire";

export interface Callout {
  level: Exclude<Level, "ok">;
  what: string;
  fix: string;
  /** Quoted errors that exist only in English. */
  originals: string[];
  /** What follows from it. */
  consequences?: Callout[];
}

/** A finding with one of these codes is explained by nodes that are down, as in `atelier doctor`. */
export const CONSEQUENCES = [
  "fix_voters_down", "fix_start_voters", "fix_see_quorum", "fix_quorum", "fix_restore_primary",
  "fix_copies_unresponsive", "backup_on_no_reachable_node",
];

/** Returns the nodes that are down with their consequences, the other failures, and then the warnings. */
export function attention(findings: Finding[], t: Texts): Callout[] {
  const problems = ["fail", "warn"].flatMap((level) => findings.filter((it) => it.level === level));
  const down = [...new Set(problems.filter(isDown).map(({ node }) => node))];
  if (down.length === 0) return problems.map((it) => callout(it, t));

  // A lost quorum stops everything, so it is not folded away.
  const isCaused = (it: Finding) =>
    (!it.cluster_wide && down.includes(it.node)) ||
    (has(it, CONSEQUENCES) && !(it.level === "fail" && has(it, ["check_quorum"])));
  const consequences = problems.filter(isCaused).map((it) => callout(it, t));
  const first: Callout = { level: "fail", what: t.nodesDown(down), fix: t.nodesDownFix, originals: [], consequences };
  return [first, ...problems.filter((it) => !isCaused(it)).map((it) => callout(it, t))];
}

function isDown(finding: Finding): boolean {
  const isOfResponse = !finding.cluster_wide && has(finding, ["check_responds"]);
  return finding.level === "fail" && isOfResponse && !has(finding, ["other_node_responds"]);
}

function has({ check_details, found_details, fix_details }: Finding, codes: string[]): boolean {
  return [...check_details, ...found_details, ...fix_details].some(({ code }) => codes.includes(code));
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
