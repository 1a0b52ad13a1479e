import { expect, it } from "vitest";
import { en } from "../texts/en";
import type { Region, Regions } from "../wire";
import { isDrillDue, regionWarnings } from "./regions";

const DAY_MS = 86_400_000;

function region(name: string, model: string): Region {
  return { name, nodes: [], voters: 1, ready_slots: 1, leases: 0, healthy: true, models: [model] };
}

const healthy: Regions = {
  primary: "north",
  active: "north",
  held: false,
  last_switch: null,
  relapses: 0,
  failback_s: 300,
  regions: [region("north", "toy@a"), region("south", "toy@a")],
  workers: [],
  last_drill: { target: "leader", passed: true, rto_ms: 900, at_ms: 0 },
  standby_capacity_percent: 50,
  features: 9,
};

it("each weakness of the standby is one warning", () => {
  const warnings = (change: Partial<Regions>, isRollingOut = false) =>
    regionWarnings({ ...healthy, ...change }, isRollingOut, en);
  const regions = [region("north", "toy@a"), region("south", "toy@b")];
  expect(warnings({})).toEqual([]);
  expect(warnings({ standby_capacity_percent: 49 })).toEqual([en.standbySmall(50)]);
  expect(warnings({ active: "south", held: true })).toEqual([en.standbyHeld("south")]);
  expect(warnings({ regions })).toEqual([en.standbyOtherModel("south")]);
  expect(warnings({ regions }, true)).toEqual([]);
});

it("a drill is due after 90 days if a primary is set", () => {
  expect(isDrillDue(healthy, 89 * DAY_MS)).toBe(false);
  expect(isDrillDue(healthy, 90 * DAY_MS)).toBe(true);
  expect(isDrillDue({ ...healthy, last_drill: null }, 0)).toBe(true);
  expect(isDrillDue({ ...healthy, last_drill: null, primary: "" }, 0)).toBe(false);
});
