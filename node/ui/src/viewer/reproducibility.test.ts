import { expect, it } from "vitest";
import { job, takes } from "../fixtures";
import { en } from "../texts/en";
import type { Takes } from "../wire";
import { changesSince } from "./reproducibility";

const used = job({
  model: "z@aa",
  loras: [{ name: "ink", weight: 1 }],
  lora_digests: { ink: "11" },
  controlnet_digests: { union: "22" },
});
const unchanged = { model: "z@aa", controlnets: ["union"], controlnet_digests: { union: "22" } };
const changes = (now: Partial<Takes>, loras = [{ name: "ink", digest: "11" }]) =>
  changesSince(used, takes({ ...unchanged, ...now }), loras, en);

it("reports nothing in an unchanged cluster", () => {
  expect(changes({})).toEqual([]);
});

it("names both model versions", () => {
  const now = { model: "z@bb", version_names: { "z@aa": "v1" } };
  expect(changes(now)).toEqual([en.reuseOtherModel("v1 (z@aa)", "z@bb")]);
});

it("reports a LoRA that is removed, replaced, or only in a node's folder", () => {
  expect(changes({}, [])).toEqual([en.reuseRemoved("LoRA ink")]);
  expect(changes({}, [{ name: "ink", digest: "12" }])).toEqual([en.reuseLoraReplaced("ink")]);
  expect(changes({}, [{ name: "ink", digest: "" }])).toEqual([en.reuseLoraUnverified("ink")]);
});

it("reports a ControlNet that is removed or replaced", () => {
  expect(changes({ controlnets: [] })).toEqual([en.reuseRemoved("ControlNet union")]);
  expect(changes({ controlnet_digests: { union: "23" } })).toEqual([
    en.controlNetReplaced("union"),
  ]);
});
