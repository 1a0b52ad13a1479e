import { expect, it } from "vitest";
import { job, progress } from "../fixtures";
import { en } from "../texts/en";
import type { Phase } from "../wire";
import { batchProgress, batchStatus, groupBatches, isActive } from "./batch";
import type { Submission } from "./submission";
import { merge, track } from "./tracked";

const batchOf = (...phases: Phase[]) => ({
  key: "k",
  jobs: phases.map((phase) =>
    track("j", job({ phase, node: 2, error: "out of memory", finished_ms: 3_000 })),
  ),
});

const submission: Submission = {
  key: "k",
  order: { prompt: "a cat", count: 4 },
  seed: "7",
  startedMs: 0,
  accepted: 2,
  source: null,
  control: null,
  uploading: false,
  run: Symbol(),
  problem: null,
};

it("a rejected submission stays behind a later job", () => {
  const before = groupBatches([track("1", null, "a")], [submission]);
  const after = groupBatches([track("1", null, "a"), track("2", null, "b")], [submission], before);
  expect(after.map(({ key }) => key)).toEqual(["b", "k", "a"]);
});

it("groups interleaved jobs, newest batch first", () => {
  const jobs = [track("1", null, "a"), track("2", null, "b"), track("3", null, "a")];
  const batches = groupBatches(jobs, [submission]);
  expect(batches.map((it) => it.key + it.jobs.map(({ id }) => id))).toEqual(["k", "b2", "a1,3"]);
});

it("progress counts the jobs that are still to be submitted", () => {
  const batch = { ...batchOf("succeeded"), submission };
  expect(isActive(batch)).toBe(true);
  batch.jobs.push(
    merge(track("2"), { job: job({ phase: "running" }), progress: progress({ step: 4 }) }, 2),
  );
  expect(batchProgress(batch)).toBe(1.5 / 4);
});

it.each<[Phase[], string]>([
  [["succeeded"], "Done on node 2 in 2.0 s"],
  [["succeeded", "succeeded"], "Done: 2 images in 2.0 s"],
  [["succeeded", "queued", "running"], "Starting on node 2 · 1 of 3 done"],
  [["succeeded", "cancelled", "failed"], "Failed: out of memory · 1 of 3 done"],
])("the status of %j is %s", (phases, status) => {
  expect(batchStatus(batchOf(...phases), en)).toBe(status);
});
