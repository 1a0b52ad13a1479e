import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { NODE } from "../texts/peers-source";
import { usageCsv } from "./usage-csv";

const TOTALS = { jobs: 2, images: 3, megapixel_steps: 0.098304, engine_seconds: 1.5, tokens: 0 };

const csvOf = (tenant: string) => usageCsv([{ day: null, tenant, ...TOTALS }]);

it("the file has a byte order mark, exact totals, and no control character", () => {
  expect(csvOf('\t=a,"b"\n')).toBe(
    "\ufefftenant,jobs,images,megapixel_steps,engine_seconds,tokens\n" +
      `"' =a,""b"" ",2,3,0.098304,1.5,0\n`,
  );
});

it("the same tenants get an apostrophe as on the command line", () => {
  const path = join(NODE, "../client/tests/golden/spreadsheet-cells.json");
  const { formulas, converted, unchanged } = JSON.parse(readFileSync(path, "utf8"));
  const cellOf = (tenant: string) => /\n"?(.*?)"?,2,3,/.exec(csvOf(tenant))?.[1];
  for (const tenant of [...formulas, ...converted]) expect(cellOf(tenant)).toBe(`'${tenant}`);
  for (const tenant of unchanged) expect(cellOf(tenant)).toBe(tenant);
});
