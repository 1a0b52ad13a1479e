import { effect } from "@preact/signals";
import { afterEach, expect, it, vi } from "vitest";
import { call } from "../api";
import { finishedJob } from "../gallery/fixtures";
import { imageCount, tilesOf } from "../gallery/tiles";
import type { Job } from "../wire";
import { filesOf, RETRY_MS } from "./packed";

vi.mock("../api", () => ({ call: vi.fn(), underPrefix: (path: string) => `/prefix${path}` }));
afterEach(() => {
  vi.resetAllMocks();
  vi.useRealTimers();
});

const FRAME = { bytes: 5, digest: "a", media_type: "image/png" };
const PACKED = { outputs: {}, packed: [FRAME, FRAME, FRAME] };

function result(number: number, media_type = "application/octet-stream"): Job {
  const job = finishedJob(number, { count: 2, workflow: {} as NonNullable<Job["workflow"]> });
  return { ...job, images: job.images.map((image) => ({ ...image, media_type })) };
}

it("a packed result shows its files and never its parts", async () => {
  vi.mocked(call).mockResolvedValue(PACKED);
  expect(tilesOf(result(1))).toEqual([]);

  await vi.waitFor(() => expect(imageCount([result(1)])).toBe(3));
  const url = "/prefix/api/v1/jobs/1/outputs/2";
  expect(tilesOf(result(1))[2]).toMatchObject({ index: 2, picture: { ...FRAME, url } });
  expect(call).toHaveBeenCalledTimes(1);
});

it("other results keep their files, and images need no manifest", async () => {
  vi.mocked(call).mockResolvedValue({ outputs: {} });
  expect(filesOf(result(2, "image/png"))).toHaveLength(2);
  expect(call).not.toHaveBeenCalled();
  await vi.waitFor(() => expect(filesOf(result(3))).toEqual(result(3).images));
});

it("a manifest is read again only while its job is shown", async () => {
  vi.useFakeTimers();
  vi.mocked(call).mockRejectedValueOnce("down").mockRejectedValueOnce("down");
  vi.mocked(call).mockResolvedValue(PACKED);
  const counts: number[] = [];
  filesOf(result(4));
  const stop = effect(() => void counts.push(filesOf(result(5)).length));

  await vi.advanceTimersByTimeAsync(3 * RETRY_MS);
  stop();

  expect(counts.at(-1)).toBe(3);
  expect(call).toHaveBeenCalledTimes(3);
});
