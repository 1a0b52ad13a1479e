import { expect, it } from "vitest";
import { abbreviated, inWords, parseDuration } from "./setting-value";

it("a duration is shown in its largest exact unit", () => {
  expect([inWords(604_800, "s", "en"), inWords(60_000, "ms", "en")]).toEqual([
    "7 days",
    "1 minute",
  ]);
  expect([inWords(1_500, "ms", "en"), inWords(60, "jobs", "en")]).toEqual([undefined, undefined]);
  expect([abbreviated(604_800, "s"), abbreviated(1_500, "ms")]).toEqual(["7d", "1500ms"]);
});

it("a duration is read exactly or not at all", () => {
  const read = ["30d", " 90s ", "2 h", "5min", "0", "1500ms", "1.5h", "", "1w", "90", "6m"].map(
    (it) => parseDuration(it, "s"),
  );
  expect(read).toEqual([2_592_000, 90, 7_200, 300, 0, null, null, null, null, null, null]);
});
