/** Lists a job's attempts: from its recorded leases, and otherwise from its failures and its last lease. */

import type { Job, Phase, Schemas } from "../wire";

export type Outcome = Phase | "interrupted";

export interface Attempt {
  /** Counted from 1; 0 if it is not known. */
  number: number;
  outcome: Outcome;
  /** The code of why it was interrupted; empty if it was not, or that is not known. */
  cause: string;
  node: number;
  /** 0: not known. */
  startedMs: number;
  /** 0: still running, or not known. */
  endedMs: number;
  /** The finished images, and the finished steps of the next one, from which it continued. */
  resumed: [number, number];
  error: string;
}

const UNKNOWN: Attempt = {
  number: 0,
  outcome: "interrupted",
  cause: "",
  node: 0,
  startedMs: 0,
  endedMs: 0,
  resumed: [0, 0],
  error: "",
};

const OUTCOMES: Record<string, Outcome> = {
  "": "running",
  succeeded: "succeeded",
  cancelled: "cancelled",
};

export function attemptsOf(job: Job): Attempt[] {
  if (job.attempt === 0) return [];
  const leases = job.lease_history ?? [];
  const recorded =
    leases.length > 0 ? leases.map((lease) => ofLease(job, lease)) : [lastAttempt(job)];

  const oldest = leases[0]?.token ?? job.token;
  const earlier = job.failed_attempts.filter(({ token }) => token < oldest).map(ofFailure);
  return [...earlier, ...recorded];
}

function ofLease(job: Job, lease: Schemas["LeaseRecord"]): Attempt {
  const failed = job.failed_attempts.find(({ token }) => token === lease.token);
  const outcome =
    failed || lease.cause === "failed" ? "failed" : (OUTCOMES[lease.cause] ?? "interrupted");
  return {
    number: lease.number,
    outcome,
    cause: outcome === "interrupted" ? lease.cause : "",
    node: lease.node,
    startedMs: lease.started_ms,
    endedMs: lease.ended_ms,
    resumed: [lease.resumed_image, lease.resumed_step],
    error: failed?.error ?? "",
  };
}

function lastAttempt(job: Job): Attempt {
  const failed = job.failed_attempts.find(({ token }) => token === job.token);
  if (failed) return { ...ofFailure(failed), number: job.attempt };

  const last = { ...UNKNOWN, number: job.attempt, node: job.node };
  // A job that fails in the queue, at its deadline, has no failure for its last lease.
  if (job.phase === "queued" || job.phase === "failed") return last;
  return { ...last, outcome: job.phase, endedMs: job.finished_ms };
}

function ofFailure({ node, error, failed_ms }: Job["failed_attempts"][number]): Attempt {
  return { ...UNKNOWN, outcome: "failed", node, endedMs: failed_ms, error };
}
