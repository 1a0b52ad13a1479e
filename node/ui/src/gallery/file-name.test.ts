import { expect, it } from "vitest";
import { fileName, uniqueNamer } from "./file-name";
import { finishedJob } from "./fixtures";
import { tilesOf } from "./tiles";

const FINISHED_MS = new Date(2026, 2, 14, 9, 26, 53).getTime();
const tiles = (prompt: string) => tilesOf(finishedJob(FINISHED_MS, { prompt }));

it.each([
  ["A red fox, at dawn.", "A-red-fox-at-dawn"],
  ["一只猫，蓝色背景", "一只猫-蓝色背景"],
  ['../a\\b:c*?"<>|\n\u202ed. ', "a-b-c-d"],
  ["cafe\u0301", "café"],
  ["❤️", "image"],
  ["𠮷".repeat(500), "𠮷".repeat(48)],
])("case %#: a name has the date, a safe prompt and the seed", (prompt, part) => {
  expect(tiles(prompt).map(fileName)).toEqual([`2026-03-14_092653_${part}_7.png`]);
});

it("names are unique on file systems that ignore case", () => {
  const names = ["cat", "CAT", "cat!"].flatMap(tiles).map(uniqueNamer());
  expect(names.map((name) => name.slice(18))).toEqual(["cat_7.png", "CAT_7-2.png", "cat_7-3.png"]);
});
