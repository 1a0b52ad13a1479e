/** Classifies and orders the ephemeral workers. There may be thousands. */

import type { Member } from "../wire";
import { isEphemeral } from "./fleet";

/** In the order of the table: those that need attention come first. */
export const WORKER_STATES = [
  "unfit",
  "suspect",
  "cpu",
  "hot",
  "restarting",
  "detached",
  "loading",
  "none",
  "draining",
  "ready",
  "gone",
  "unknown",
] as const;
export type WorkerState = (typeof WORKER_STATES)[number];

/** The thresholds of the findings, in `node/health/src/thresholds.rs`. */
const GPU_WARN_CELSIUS = 90;
const RESTARTS_WARN = 3;

export interface Worker {
  member: Member;
  state: WorkerState;
}

export function hostOf(member: Member): string {
  return member.address.replace(/^\w+:\/\//, "");
}

/** Only a leader knows the states. */
export function workersOf(members: Member[], hasLeader: boolean): Worker[] {
  const rank = (worker: Worker) => WORKER_STATES.indexOf(worker.state);
  return members
    .filter(isEphemeral)
    .map((member): Worker => ({ member, state: hasLeader ? stateOf(member) : "unknown" }))
    .sort((one, other) => rank(one) - rank(other) || one.member.node - other.member.node);
}

function stateOf(member: Member): WorkerState {
  const { worker, alive, draining, celsius, slots, cpu_fallback, self_test_warning } = member;
  // The last report of a worker that has exited still gives the cause.
  if (worker && (worker.engine === "unfit" || worker.unfit_engines > 0)) return "unfit";
  if (!alive) return "gone";
  if (self_test_warning) return "suspect";
  if (cpu_fallback) return "cpu";
  if ((celsius ?? 0) > GPU_WARN_CELSIUS) return "hot";
  if (worker && worker.restarts >= RESTARTS_WARN) return "restarting";
  if (draining) return "draining";
  if (worker && !worker.attached_to) return "detached";
  if (worker?.engine === "none") return "none";
  return slots > 0 ? "ready" : "loading";
}

/** Counts the workers in each state that occurs. They are in the order of `workersOf`. */
export function countByState(workers: Worker[]): [WorkerState, number][] {
  const counts = new Map<WorkerState, number>();
  for (const { state } of workers) counts.set(state, (counts.get(state) ?? 0) + 1);
  return [...counts];
}

/** Selects by a part of the id, host, key, GPU or region. */
export function matching(workers: Worker[], search: string): Worker[] {
  const wanted = search.trim().toLowerCase();
  if (wanted === "") return workers;
  return workers.filter(({ member }) => {
    const { node, worker, labels } = member;
    const words = [node, hostOf(member), worker?.key, worker?.gpu, labels.region];
    return words.join(" ").toLowerCase().includes(wanted);
  });
}
