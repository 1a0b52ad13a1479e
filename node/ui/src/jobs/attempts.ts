/**
 * Reconstructs a job's attempts. The cluster records their number, the failed ones and the node of
 * the last one. All others were interrupted: the worker was lost, or released the job.
 */

import type { Job, Phase } from "../wire";

export type Outcome = Phase | "interrupted";

export interface Attempt {
  /** Counted from 1; 0 if the order of failed and interrupted attempts is not known. */
  number: number;
  outcome: Outcome;
  /** 0: not known. */
  node: number;
  /** 0: still running, or not known. */
  endedMs: number;
  error: string;
}

const INTERRUPTED: Attempt = { number: 0, outcome: "interrupted", node: 0, endedMs: 0, error: "" };

/** `observed` has the node of each attempt that the page has seen running, by its number. */
export function attemptsOf(job: Job, observed: ReadonlyMap<number, number>): Attempt[] {
  if (job.attempt === 0) return [];
  const failed = job.failed_attempts.filter(({ token }) => token !== job.token).map(failure);
  const interrupted = Array.from({ length: job.attempt - 1 - failed.length }, () => INTERRUPTED);
  const isOrdered = failed.length === 0 || interrupted.length === 0;
  const earlier = [...failed, ...interrupted].map((attempt, index) => {
    const number = isOrdered ? index + 1 : 0;
    return { ...attempt, number, node: attempt.node || (number && (observed.get(number) ?? 0)) };
  });
  return [...earlier, { ...lastAttempt(job), number: job.attempt }];
}

function lastAttempt(job: Job): Attempt {
  const failed = job.failed_attempts.find(({ token }) => token === job.token);
  if (failed) return failure(failed);
  // A job that fails in the queue, at its deadline, has no failure for its last lease.
  if (job.phase === "queued" || job.phase === "failed") return { ...INTERRUPTED, node: job.node };
  return { number: 0, outcome: job.phase, node: job.node, endedMs: job.finished_ms, error: "" };
}

function failure({ node, error, failed_ms }: Job["failed_attempts"][number]): Attempt {
  return { number: 0, outcome: "failed", node, endedMs: failed_ms, error };
}
