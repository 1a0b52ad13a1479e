import { expect, it, vi } from "vitest";
import { deleteAll } from "./deletion";
import { finishedJob } from "./fixtures";
import { deleteJobs } from "./requests";

vi.mock("./requests", () => ({ deleteJobs: vi.fn(), asApiError: (error: unknown) => error }));
vi.mock("../texts", async () => ({
  t: { value: (await import("../texts/gallery-en")).galleryEn },
  whyOf: String,
}));

it("a failed request does not stop the next, and every job is accounted for", async () => {
  vi.mocked(deleteJobs)
    .mockRejectedValueOnce("no leader")
    .mockResolvedValueOnce({
      deleted: ["1000"],
      missing: ["1001"],
      kept: ["1002"],
      unfinished: [],
    });
  const result = await deleteAll(Array.from({ length: 1_003 }, (_, n) => finishedJob(n)));
  expect(vi.mocked(deleteJobs).mock.calls.map(([ids]) => ids.length)).toEqual([1_000, 3]);
  expect(result.gone).toEqual(["1000", "1001"]);
  expect(result.summary).toBe("Deleted 1 image. 1 image had already left the cluster.");
  expect(result.failures.map(({ reason }) => reason)).toEqual([
    ...Array(1_000).fill("no leader"),
    "Kept images are not deleted.",
  ]);
});

it("a refusal for one tenant does not affect another's jobs", async () => {
  vi.mocked(deleteJobs).mockImplementation(async (ids) => {
    if (ids.includes("2")) throw new Error("forbidden");
    return { deleted: ids, missing: [], kept: [], unfinished: [] };
  });
  const result = await deleteAll([finishedJob(1), finishedJob(2, { tenant: "other" })]);
  expect([result.gone, result.failures.length]).toEqual([["1"], 1]);
});
