import { signal } from "@preact/signals";
import { beforeEach, expect, it, vi } from "vitest";
import type { Job } from "../wire";
import { IMAGES_MAX } from "./feed";
import { finishedJob } from "./fixtures";
import { Library, type View } from "./library";
import { listKept, listSucceeded } from "./requests";

vi.mock("./requests", () => ({
  listKept: vi.fn(),
  listSucceeded: vi.fn(),
  asApiError: (error: unknown) => error,
}));

vi.setConfig({ testTimeout: 60_000 });

let live: Job[];
let kept: Job[];

function jobs(newest: number, oldest: number, changes: Partial<Job> = {}): Job[] {
  return Array.from({ length: newest - oldest + 1 }, (_, n) => finishedJob(newest - n, changes));
}

async function page(all: Job[], after: string | null, limit: number) {
  const rest = all.filter((job) => !after || Number(job.id) < Number(after));
  const next = (rest.length > limit && rest[limit - 1]?.id) || null;
  return { jobs: rest.slice(0, limit), next, total: all.length };
}

async function open(view: View = "all", start = 0, search = ""): Promise<Library> {
  const library = new Library(view, search, signal(true));
  await library.show(start, start + 40);
  return library;
}

const shown = (library: Library) => library.tiles.value.map(({ job }) => job.id);
const ids = (all: Job[]) => all.map((job) => job.id);

beforeEach(() => {
  [live, kept] = [jobs(11_000, 1_001), []];
  vi.mocked(listSucceeded)
    .mockReset()
    .mockImplementation((_, after, limit) => page(live, after, limit));
  vi.mocked(listKept)
    .mockReset()
    .mockImplementation((after, limit) => page(kept, after, limit));
});

it("opening and polling take one request each, however much is loaded", async () => {
  const library = await open();
  expect(listSucceeded).toHaveBeenCalledTimes(1);
  await library.loadAll(() => true);
  await library.poll();
  expect(listSucceeded).toHaveBeenCalledTimes(51);
  expect(shown(library)).toEqual(ids(live));
});

it("a search is shown without a count, and its polls count to find deletions", async () => {
  const library = await open("all", 0, "a");
  await library.poll();
  const counts = vi.mocked(listSucceeded).mock.calls.map((call) => call[3]);
  expect(counts.slice(0, 2)).toEqual([false, true]);
});

it("a burst of several pages leaves no gap, also if all finish in one millisecond", async () => {
  const library = await open();
  live.unshift(...jobs(11_777, 11_001, { finished_ms: 11_000 }));
  await library.poll();
  expect(shown(library).slice(0, 977)).toEqual(ids(live).slice(0, 977));
});

it("a visible job that was deleted leaves, though a new one keeps the total equal", async () => {
  const library = await open("all", 1_000);
  live = [finishedJob(11_001), ...live.filter((job) => job.id !== "9990")];
  await library.poll();
  expect(shown(library).slice(0, 1_100)).toEqual(ids(live).slice(0, 1_100));
});

it("expired jobs leave without a reload of the whole list, and deleted ones with it", async () => {
  const library = await open();
  await library.loadAll(() => true);
  live.length -= 300;
  await library.poll();
  expect(shown(library)).toEqual(ids(live));
  expect(vi.mocked(listSucceeded).mock.calls.length).toBeLessThanOrEqual(54);
  live.splice(5_000, 1);
  await library.poll();
  expect(shown(library)).toEqual(ids(live));
});

it("a response that predates a deletion does not bring the job back", async () => {
  const library = await open();
  vi.mocked(listSucceeded).mockImplementationOnce((_, after, limit) => {
    library.remove(new Set(["11000"]));
    return page(live, after, limit);
  });
  await library.live.refresh(Infinity, Infinity);
  expect(shown(library)[0]).toBe("10999");
});

it("purged kept jobs follow in order, past an empty page", async () => {
  kept = jobs(120, 1, { archive: "archived" });
  vi.mocked(listKept).mockResolvedValueOnce({ jobs: [], next: "121", damaged: ["121"] });
  const library = await open();
  expect(shown(library)).toEqual(ids(live).slice(0, 200));
  await library.loadAll(() => true);
  expect(shown(library)).toEqual(ids([...live, ...kept]));
  expect(library.kept.damaged.value).toEqual(["121"]);
});

it("a search reaches the last page of the kept jobs", async () => {
  kept = [
    ...jobs(500, 2, { archive: "archived" }),
    finishedJob(1, { archive: "archived", prompt: "A Fox" }),
  ];
  const library = await open("kept", 0, "fOX");
  while (library.isPaused.value) await library.searchOlder();
  expect(shown(library)).toEqual(["1"]);
});

it("a search finds a kept workflow by its summary", async () => {
  const urls = { request_url: "/workflow", manifest_url: null };
  const workflow = { nodes: 2, summary: "A Fox", inputs: [], client_id: "", ...urls };
  kept = [finishedJob(1, { archive: "archived", prompt: "", pool: "studio", workflow })];
  expect(shown(await open("kept", 0, "fox"))).toEqual(["1"]);
});

it("a bucket that does not respond does not delay the other images", async () => {
  vi.mocked(listKept).mockReturnValue(new Promise(() => {}));
  const library = new Library("all", "", signal(true));
  void library.show(0, 40);
  await library.live.loadWhile(() => false);
  live.unshift(finishedJob(11_001));
  await library.poll();
  expect(shown(library)[0]).toBe("11001");
});

it("memory stays bounded while new jobs arrive", async () => {
  live = jobs(5_000, 1, { count: 16 });
  const library = await open();
  await library.loadAll(() => true);
  live.unshift(...jobs(6_000, 5_001, { count: 16 }));
  await library.poll();
  expect([library.live.isFull, shown(library)[0]]).toEqual([true, "6000"]);
  expect(shown(library).length).toBeLessThanOrEqual(IMAGES_MAX + 200 * 16);
});

it("a search reads three pages of the bucket for each action, and the next word reuses them", async () => {
  [live, kept] = [[], jobs(1_000, 1, { archive: "archived" })];
  const library = await open("all", 0, "zebra");
  await library.poll();
  expect(listKept).toHaveBeenCalledTimes(3);
  expect(library.isPaused.value).toBe(true);

  await library.searchOlder();
  expect(listKept).toHaveBeenCalledTimes(6);

  const next = new Library("all", "giraffe", signal(true), library.kept);
  await next.show(0, 40);
  expect(next.kept.jobs).toHaveLength(450);
  await next.loadAll(() => true);
  expect(next.isPaused.value).toBe(false);
});
