import { expect, it } from "vitest";
import { finishedJob } from "./fixtures";
import { arrange, below, HEADING_HEIGHT, placeOf } from "./rows";
import { tilesOf } from "./tiles";

const at = (day: number, hour: number) =>
  tilesOf(finishedJob(1, { finished_ms: new Date(2027, 0, day, hour, 30).getTime() }));
const rows = arrange([at(5, 23), at(5, 9), at(5, 1), at(5, 0), at(4, 23), at(4, 2)].flat(), 3, 100);

it("each local day begins a row below its heading", () => {
  const days = rows.all.map(({ length, dayMs }) => [length, dayMs && new Date(dayMs).getDate()]);
  expect(days).toEqual([
    [3, 5],
    [1, undefined],
    [2, 4],
  ]);
  expect(placeOf(rows, 5)).toEqual({ top: 200 + 2 * HEADING_HEIGHT, column: 1 });
  expect(rows.height).toBe(300 + 2 * HEADING_HEIGHT);
});

it("the arrows keep their column across days, where the row has it", () => {
  expect([below(rows, 1, 1), below(rows, 1, 2), below(rows, 5, -2)]).toEqual([3, 5, 1]);
  expect([below(rows, 1, -1), below(rows, 4, 9)]).toEqual([0, 5]);
});
