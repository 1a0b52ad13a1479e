/** What needs a person, out of everything that the page knows. Pure. */

import { count } from "../format";
import type { Texts } from "../texts/en";
import type { Cluster, Findings, Level, Models, Queue } from "../wire";
import { hasVanished, isEphemeral } from "./fleet";
import { hasWrongVersion } from "./models";
import { quorumOf } from "./quorum";

export interface Callout {
  level: Exclude<Level, "ok">;
  what: string;
  fix: string;
}

/** Above this share of what may wait, somebody should know before submits are refused. */
const FULL_SHARE = 0.9;
/** Votes that survive a failure. */
const VOTERS_MIN = 3;

/** Failures first. */
export function attention(
  cluster: Cluster | null, queue: Queue | null, findings: Findings | null, t: Texts, language: string,
  models: Models | null = null,
): Callout[] {
  const found = [
    ...(cluster ? [...ofVotes(cluster, t), ...ofMembers(cluster, models, t)] : []),
    ...(queue ? ofQueue(queue, t, language) : []),
    ...(findings ? ofFindings(findings, cluster, t) : []),
  ];
  return [...found.filter(({ level }) => level === "fail"), ...found.filter(({ level }) => level === "warn")];
}

function ofVotes({ leader, members }: Cluster, t: Texts): Callout[] {
  const { voters, alive, needed, margin } = quorumOf(members);
  const found: Callout[] = [];
  if (leader === 0) found.push({ level: "fail", what: t.noLeader, fix: t.noLeaderFix });
  // Without a leader nobody knows who is alive.
  else if (margin < 0) found.push({ level: "fail", what: t.quorumLost(alive, needed), fix: t.quorumLostFix });
  else if (voters < VOTERS_MIN) found.push({ level: "warn", what: t.fewVoters(voters), fix: t.fewVotersFix });
  else if (margin === 0) found.push({ level: "warn", what: t.noMargin(alive), fix: t.noMarginFix });
  return found;
}

function ofMembers({ leader, members }: Cluster, models: Models | null, t: Texts): Callout[] {
  return members.flatMap((member) => {
    if (isEphemeral(member) && !member.alive) return [];
    const found: Callout[] = [];
    if (leader !== 0 && !member.alive) {
      const level = member.role === "voter" ? "fail" : "warn";
      found.push({ level, what: t.notAlive(member.node, member.address), fix: t.notAliveFix });
    }
    // With a registry, the findings name the node and the file that differs.
    if (!models?.active && hasWrongVersion(member, members, null)) {
      found.push({ level: "warn", what: t.modelDiffers(member.node), fix: t.modelDiffersFix });
    }
    return found;
  });
}

function ofQueue(queue: Queue, t: Texts, language: string): Callout[] {
  const found: Callout[] = [];
  if (queue.paused) found.push({ level: "warn", what: t.paused, fix: t.pausedFix });
  // Those that are delayed are among them.
  if (queue.jobs_max > 0 && queue.queued >= queue.jobs_max * FULL_SHARE) {
    const what = t.queueNearlyFull(count(queue.queued, language), count(queue.jobs_max, language));
    found.push({ level: "warn", what, fix: t.queueNearlyFullFix });
  }
  return found;
}

function ofFindings(told: Findings, cluster: Cluster | null, t: Texts): Callout[] {
  // Whoever is not alive is told already.
  const isDead = (node: number) =>
    cluster !== null && cluster.leader !== 0 && cluster.members.some((member) => member.node === node && !member.alive);
  return told.findings.flatMap(({ node, check, level, found, fix, ...codes }) => {
    if (level === "ok" || (check === "answers" && isDead(node))) return [];
    if (hasVanished(node, cluster?.members ?? [])) return [];
    const what = t.findingOf(node, t.diagnostic(check, codes.check_details), t.diagnostic(found, codes.found_details));
    return [{ level: level === "fail" ? level : "warn", what, fix: t.diagnostic(fix, codes.fix_details) }];
  });
}
