import { expect, it } from "vitest";
import { member } from "../fixtures";
import { en } from "../texts/en";
import type { Models, NodeModel, Rollout, Schemas } from "../wire";
import { startRollout } from "./cli";
import {
  canRollBack,
  hasWrongVersion,
  nodeState,
  progressOf,
  storedOn,
  versionName,
} from "./models";

const node = (id: number, changes: Partial<NodeModel> = {}): NodeModel => ({
  node: id,
  alive: true,
  loaded: "z@aa",
  target: "z@aa",
  eligible: true,
  stored: ["aa"],
  differing_files: [],
  fault: null,
  fetched_bytes: 0,
  fetch_total_bytes: 0,
  ...changes,
});

function models(nodes: NodeModel[], rollout?: Partial<Rollout>): Models {
  const version = (id: string, name: string) => ({
    id,
    name,
    model: `z@${id}`,
    bytes: 1,
    added_ms: 1,
    files: [],
  });
  const started: Rollout = {
    number: 7,
    from: "aa",
    to: "bb",
    phase: "fetching",
    share_percent: 10,
    soak_s: 100,
    manual: false,
    reverts: false,
    canary: 2,
    switched: [],
    started_ms: 0,
    phase_ms: 0,
    candidate_succeeded: 0,
    candidate_failed: 0,
    strikes: 0,
    probes: [],
    rollback: null,
  };
  return {
    active: "aa",
    pinned: true,
    mixed: false,
    previous: "",
    features: 8,
    nodes,
    versions: [version("aa", "v1"), version("bb", "v2")],
    rollout: rollout ? { ...started, ...rollout } : null,
  };
}

it("a version is shown by its name, or by its digits if it has none", () => {
  const names = ["aa", "z@bb", "z@0123456789ab", "c".repeat(64)];
  expect(names.map((key) => versionName(models([]), key))).toEqual([
    "v1",
    "v2",
    "0123456789ab",
    "c".repeat(12),
  ]);
});

it("each phase has its own progress, which ignores nodes that are down", () => {
  const nodes = [
    node(1, { fetched_bytes: 5, fetch_total_bytes: 10 }),
    node(2, { stored: ["aa", "bb"], loaded: "z@bb" }),
    node(3, { alive: false }),
  ];
  const progress = (rollout: Partial<Rollout>) => progressOf(models(nodes, rollout), 25_000, en);
  expect(progress({})).toEqual({ text: en.fetchedBy(1, 2), fraction: 0.75 });
  expect(progress({ phase: "canary" })).toEqual({
    text: expect.stringContaining("1 min 15 s"),
    fraction: 0.25,
  });
  expect(progress({ phase: "canary", manual: true })?.fraction).toBeNull();
  expect(progress({ phase: "switching" })?.fraction).toBe(0.5);
  expect(progress({ phase: "succeeded" })).toBeNull();
});

it("a finished rollout is reverted only while its stable version exists", () => {
  const done = { ...models([], { phase: "succeeded" }), active: "bb" };
  expect(canRollBack(done)).toBe(true);
  expect(canRollBack({ ...done, versions: done.versions.slice(1) })).toBe(false);
  expect(canRollBack(models([], { phase: "probing" }))).toBe(true);
  expect(canRollBack(models([], { phase: "rolled_back" }))).toBe(false);
});

it("a node is compared with its target, not with the majority", () => {
  const members = [
    member(1, { model: "z@aa" }),
    member(2, { model: "z@bb" }),
    member(3, { model: "z@bb" }),
  ];
  const wrong = (current: Models | null) => members.map((one) => hasWrongVersion(one, current));
  const nodes = [node(1), node(2), node(3)];
  expect(wrong(models(nodes))).toEqual([false, true, true]);
  expect(wrong(models(nodes, { phase: "switching" }))).toEqual([false, false, false]);
  expect(wrong(null)).toEqual([false, false, false]);
});

it("a node with another version switches only if the active one is pinned", () => {
  const odd = node(1, { loaded: "z@bb", eligible: false });
  expect(nodeState(models([odd]), odd, en).text).toBe("switching to v1");
  expect(nodeState({ ...models([odd]), pinned: false }, odd, en).level).toBe("fail");
});

it("the equivalent command has a soak time only without --manual", () => {
  const plan = { share_percent: 25, soak_s: 60, manual: false };
  expect(startRollout("v2", plan, "")).toBe("atelier model rollout v2 --share 25 --soak 60s");
  expect(startRollout("v2", { ...plan, manual: true }, "new VAE")).toBe(
    'atelier model rollout v2 --share 25 --manual --reason "new VAE"',
  );
});

it("a version's holders come from the inventory, which includes nodes without an engine", () => {
  const current = models([node(1)]);
  const [version] = current.versions;
  if (!version) throw new Error("the fixture has versions");
  const inventory = (holders: number[]) =>
    ({ items: [{ kind: "model", name: version.name, holders }] }) as Schemas["Inventory"];
  expect(storedOn(current, version, inventory([2, 3]), en)).toBe("Nodes: 2, 3");
  expect(storedOn(current, version, inventory([]), en)).toBe("No responding node");
  expect(storedOn(current, version, null, en)).toBe("1 of 1 nodes");
});
