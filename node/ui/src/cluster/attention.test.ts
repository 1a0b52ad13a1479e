import { expect, it } from "vitest";
import { cluster, member, queue } from "../fixtures";
import { en } from "../texts/en";
import { zh } from "../texts/zh";
import type { Cluster, Finding, Findings, Queue } from "../wire";
import { attention } from "./attention";

const three = [member(1), member(2), member(3)];
const told = (status: Cluster | null, counts: Queue | null = null, found: Findings | null = null) =>
  attention(status, counts, found, en, "en").map(({ level, what }) => `${level} ${what}`);
const examined = (findings: readonly Partial<Finding>[]): Findings => ({
  node: 2, wall_ms: 1, peers: [],
  findings: findings.map((changes) => ({
    node: 2, check: "", level: "ok", found: "", fix: "", check_details: [], found_details: [], fix_details: [], ...changes,
  })),
});

it("a healthy cluster needs nobody", () => {
  expect(told(cluster(three), queue())).toEqual([]);
});

it("a dead voter is told, and that no further one may fail", () => {
  const members = [member(1), member(2), member(3, { alive: false })];
  expect(told(cluster(members))).toEqual([
    "fail Node 3 is down (http://peer-3)",
    "warn No fault tolerance: with 2 voters up, another failure stops all writes",
  ]);
});

it("without a leader nobody is called dead", () => {
  const members = three.map((one) => ({ ...one, alive: false, leader: false }));
  expect(told(cluster(members, { leader: 0 }))).toEqual(["fail No leader"]);
});

it("a single peer, another model, a full and paused queue are told", () => {
  expect(told(cluster([member(1)]))).toEqual(["warn Only 1 of the recommended 3 voters: no fault tolerance"]);
  const odd = [member(1), member(2), member(3, { model: "z@bb" })];
  expect(told(cluster(odd), queue({ paused: true, queued: 90, delayed: 10 }))).toEqual([
    "warn Node 3 runs a different model from the majority",
    "warn The queue is paused: jobs are accepted but not started",
    "warn The queue is nearly full: 90 of 100 jobs",
  ]);
  // Those that are delayed are among those that are queued.
  expect(told(null, queue({ queued: 89, delayed: 20 }))).toEqual([]);
});

it("findings come with failures first, and what is well not at all", () => {
  const findings = [
    { check: "disk", level: "warn", found: "4 GiB free", fix: "make room" },
    { check: "raft", level: "ok", found: "follows 1", fix: "" },
    { check: "model", level: "fail", found: "changed", fix: "put it back" },
  ] as const;
  expect(told(null, null, examined(findings))).toEqual([
    "fail node 2, model: changed",
    "warn node 2, disk: 4 GiB free",
  ]);
});

it("each finding names the peer that found it", () => {
  const findings = [
    { node: 1, check: "disk", level: "ok", found: "9 GiB free", fix: "" },
    { node: 3, check: "disk", level: "fail", found: "0.1 GiB free", fix: "make room" },
  ] as const;
  expect(told(null, null, examined(findings))).toEqual(["fail node 3, disk: 0.1 GiB free"]);
});

it("a silent peer is told once", () => {
  const silent = { node: 3, check: "answers", level: "fail", found: "no route", fix: "" } as const;
  const found = examined([silent]);
  expect(told(cluster(three), null, found)).toEqual(["fail node 3, answers: no route"]);
  const members = [member(1), member(2), member(3, { alive: false })];
  expect(told(cluster(members), null, found)).not.toContain("fail node 3, answers: no route");
});

it("findings are told in Chinese, and errors within them as they are", () => {
  const coded = (code: string, args: Record<string, string> = {}) => [{ code, args }];
  const loading: Partial<Finding> = {
    check: "engine", level: "warn", found: "loading", fix: "wait", check_details: coded("check_engine"),
    found_details: coded("engine_loading", { bytes: "1", total: "2" }), fix_details: coded("fix_engine_loading"),
  };
  const unread: Partial<Finding> = {
    check: "certificate", level: "warn", found: "not loaded", fix: "", check_details: coded("check_certificate"),
    found_details: coded("certificate_reload_failed", { reason: "no key" }), fix_details: [],
  };
  expect(attention(null, null, examined([loading, unread]), zh, "zh-CN")).toEqual([
    { level: "warn", what: "节点 2，引擎：正在加载模型，已加载 1 字节，共 2 字节", fix: "请稍候；大模型需要几分钟" },
    { level: "warn", what: "节点 2，证书：未能加载更改后的文件：no key", fix: "" },
  ]);
});
