import { expect, it } from "vitest";
import { job } from "../fixtures";
import type { Job } from "../wire";
import { attemptsOf } from "./attempts";

const failed_attempts = [{ node: 1, token: 5, error: "out of memory", failed_ms: 2_000 }];
const lease = (number: number, token: number, cause: string) => ({
  number,
  node: number,
  token,
  cause,
  started_ms: 1,
  ended_ms: 2,
  resumed_image: 0,
  resumed_step: 0,
});

it.each<[string, Partial<Job>, string[]]>([
  ["never started", { phase: "cancelled", attempt: 0 }, []],
  ["lost its worker", { phase: "queued", attempt: 1 }, ["1 interrupted 2"]],
  ["expired after losing its worker", { phase: "failed", attempt: 1 }, ["1 interrupted 2"]],
  [
    "was cancelled during backoff",
    { phase: "cancelled", attempt: 1, token: 5, failed_attempts },
    ["1 failed 1"],
  ],
  [
    "has no recorded leases",
    { phase: "running", attempt: 3, failed_attempts },
    ["0 failed 1", "3 running 2"],
  ],
  [
    "failed and moved",
    {
      phase: "running",
      attempt: 3,
      failed_attempts,
      lease_history: [lease(1, 5, "failed"), lease(2, 7, "worker_silent"), lease(3, 9, "")],
    },
    ["1 failed 1", "2 interrupted 2 worker_silent", "3 running 3"],
  ],
  [
    "failed before its recorded leases",
    { phase: "succeeded", attempt: 9, failed_attempts, lease_history: [lease(9, 9, "succeeded")] },
    ["0 failed 1", "9 succeeded 9"],
  ],
])("lists the attempts of a job that %s", (_, changes, expected) => {
  const attempts = attemptsOf(job({ node: 2, token: 9, ...changes }));
  const lines = attempts.map(({ number, outcome, node, cause }) =>
    `${number} ${outcome} ${node} ${cause}`.trim(),
  );
  expect(lines).toEqual(expected);
});
