import { expect, it } from "vitest";
import { job } from "../fixtures";
import type { Job } from "../wire";
import { attemptsOf } from "./attempts";

const failed_attempts = [{ node: 1, token: 5, error: "out of memory", failed_ms: 2_000 }];

it.each<[string, Partial<Job>, string[]]>([
  ["never started", { phase: "cancelled", attempt: 0 }, []],
  ["lost its worker", { phase: "queued", attempt: 1 }, ["1 interrupted 2"]],
  ["expired after losing its worker", { phase: "failed", attempt: 1 }, ["1 interrupted 2"]],
  [
    "was cancelled during backoff",
    { phase: "cancelled", attempt: 1, token: 5, failed_attempts },
    ["1 failed 1"],
  ],
  ["failed once", { phase: "running", attempt: 2, failed_attempts }, ["1 failed 1", "2 running 2"]],
  [
    "moved twice",
    { phase: "succeeded", attempt: 3 },
    ["1 interrupted 0", "2 interrupted 4", "3 succeeded 2"],
  ],
  [
    "failed and moved",
    { phase: "running", attempt: 3, failed_attempts },
    ["0 failed 1", "0 interrupted 0", "3 running 2"],
  ],
])("lists the attempts of a job that %s", (_, changes, expected) => {
  const attempts = attemptsOf(job({ node: 2, token: 9, ...changes }), new Map([[2, 4]]));
  expect(attempts.map(({ number, outcome, node }) => `${number} ${outcome} ${node}`)).toEqual(
    expected,
  );
});
