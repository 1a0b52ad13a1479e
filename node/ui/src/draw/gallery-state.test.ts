import { expect, it, vi } from "vitest";
import { listJobs } from "../api";
import { finishedJob } from "../gallery/fixtures";
import { addToGallery, refresh, removeFromGallery, tiles } from "./gallery-state";

vi.mock("../api", () => ({ listJobs: vi.fn() }));
vi.mock("./takes", () => ({ takes: { value: { keep: false } } }));

it("a refresh drops deleted jobs, and does not undo changes made during its request", async () => {
  addToGallery(finishedJob(1), finishedJob(2), finishedJob(3));
  const jobs = [finishedJob(3), finishedJob(2)];
  vi.mocked(listJobs).mockResolvedValue({ jobs, total: 2, next: null });
  const request = refresh();
  addToGallery(finishedJob(4));
  removeFromGallery(new Set(["2"]));
  await request;
  expect(tiles.value.map(({ job }) => job.id)).toEqual(["4", "3"]);
});

it("holds only the newest jobs", () => {
  for (let number = 1; number <= 100; number++) addToGallery(finishedJob(number));
  expect([tiles.value.length, tiles.value[0]?.job.id]).toEqual([24, "100"]);
});
