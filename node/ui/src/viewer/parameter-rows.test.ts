import { expect, it, onTestFinished } from "vitest";
import { BUILT_TABLE, type OptionName, optionNames, parameter, table } from "../draw/table";
import { job, takes } from "../fixtures";
import { en } from "../texts/en";
import { zh } from "../texts/zh";
import type { Job } from "../wire";
import { differingRows, parameterRows } from "./parameter-rows";

const rowsOf = (changes: object, t = en) =>
  parameterRows({ job: job(changes as Partial<Job>) }, t, takes());

/** Returns two different values of an option. */
function valuesOf(name: OptionName): (string | number | undefined)[] {
  const { choices, value_type } = parameter(name);
  if (choices) return [choices.at(-1)?.name, choices[0]?.name];
  return value_type === "string" ? ["one", "two"] : [71, 72];
}

const everything = Object.fromEntries(optionNames().map((name) => [name, valuesOf(name)[0]]));

it.each(optionNames())("Compare tells jobs apart by %s alone", (name) => {
  for (const t of [en, zh]) {
    for (const other of [valuesOf(name)[1], undefined]) {
      const [a, b] = [rowsOf(everything, t), rowsOf({ ...everything, [name]: other }, t)];
      expect(differingRows(a, b)).not.toEqual([]);
    }
  }
});

it("every row has a label of its own, in both languages", () => {
  for (const t of [en, zh]) {
    const labels = rowsOf({ ...everything, image: "a", strength: 1 }, t).map((row) => row.label);
    expect(labels).toEqual([...new Set(labels)]);
    expect(labels.filter((label) => label in BUILT_TABLE.options)).toEqual([]);
  }
});

it("an option of an unknown group is shown, also for a pool's job", () => {
  const grain = { ...parameter("shift"), group: "Added later" };
  table.value = { ...BUILT_TABLE, options: { ...BUILT_TABLE.options, grain } };
  onTestFinished(() => {
    table.value = BUILT_TABLE;
  });
  for (const pool of [undefined, "studio"]) {
    expect(rowsOf({ grain: 0, pool })).toContainEqual({ label: "grain", value: "0" });
  }
});

it("a job that keeps its input's size shows that size and the one it generates at", () => {
  const rows = rowsOf({ width: 512, height: 512, result_width: 4000, result_height: 3000 });
  expect(rows).toContainEqual({ label: en.size, value: "4000 × 3000" });
  expect(rows).toContainEqual({ label: en.sizeGenerated, value: "512 × 512" });
});
