import { expect, it } from "vitest";
import { en } from "../texts/en";
import { literals, NODE, source } from "../texts/peers-source";
import { zh } from "../texts/zh";
import type { Finding } from "../wire";
import { attention, CONSEQUENCES } from "./attention";

const examined = (findings: readonly Partial<Finding>[]): Finding[] =>
  findings.map((changes) => ({
    node: 2, cluster_wide: false, check: "", level: "ok", found: "", fix: "",
    check_details: [], found_details: [], fix_details: [], ...changes,
  }));
const told = (findings: Finding[]) => attention(findings, en).map(({ level, what }) => `${level} ${what}`);

it("findings come with failures first, and what is well not at all", () => {
  const findings = [
    { check: "disk", level: "warn", found: "4 GiB free", fix: "make room" },
    { check: "raft", level: "ok", found: "follows 1", fix: "" },
    { check: "model", level: "fail", found: "changed", fix: "put it back" },
  ] as const;
  expect(told(examined(findings))).toEqual([
    "fail node 2, model: changed",
    "warn node 2, disk: 4 GiB free",
  ]);
});

it("a dead node is one failure, with its consequences folded below it", () => {
  const coded = (code: string) => [{ code, args: {} }];
  const findings = examined([
    { cluster_wide: true, check: "quorum", level: "warn", found: "2 of 3", fix_details: coded("fix_voters_down") },
    { node: 1, check: "answers", level: "fail", found: "refused", check_details: coded("check_responds") },
    { node: 1, check: "worker", level: "warn", found: "out of rotation" },
    { node: 3, check: "disk", level: "warn", found: "4 GiB free" },
  ]);
  expect(told(findings)).toEqual(["fail Node 1 is down", "warn node 3, disk: 4 GiB free"]);
  expect(attention(findings, en)[0]?.consequences).toHaveLength(3);
  expect(told(findings.filter(({ check }) => check !== "answers"))).toHaveLength(3);
});

it("the consequences are those of doctor", () => {
  const doctor = source(`${NODE}/../client/src/cli/doctor/summary.rs`);
  expect(CONSEQUENCES).toEqual(literals(doctor.match(/const CONSEQUENCES.*?= \[(.*?)\]/s)?.[1] ?? ""));
});

it("each finding names the peer that found it", () => {
  const findings = [
    { node: 1, check: "disk", level: "ok", found: "9 GiB free", fix: "" },
    { node: 3, check: "disk", level: "fail", found: "0.1 GiB free", fix: "make room" },
  ] as const;
  expect(told(examined(findings))).toEqual(["fail node 3, disk: 0.1 GiB free"]);
});

it("a finding about the cluster names no node", () => {
  const findings = examined([{ cluster_wide: true, check: "drill", level: "warn", found: "never run" }]);
  expect(told(findings)).toEqual(["warn cluster, drill: never run"]);
});

it("findings are told in Chinese, and an unknown error is set apart", () => {
  const coded = (code: string, args: Record<string, string> = {}) => [{ code, args }];
  const loading: Partial<Finding> = {
    check: "engine", level: "warn", found: "loading", fix: "wait", check_details: coded("check_engine"),
    found_details: coded("engine_loading", { bytes: "1", total: "2" }), fix_details: coded("fix_engine_loading"),
  };
  const unread: Partial<Finding> = {
    check: "certificate", level: "warn", found: "not loaded", fix: "", check_details: coded("check_certificate"),
    found_details: coded("certificate_reload_failed", { reason: "no key" }), fix_details: [],
  };
  expect(attention(examined([loading, unread]), zh)).toEqual([
    { level: "warn", what: "节点 2，引擎：正在加载模型，已加载 1 字节，共 2 字节", fix: "请稍候；大模型需要几分钟", originals: [] },
    { level: "warn", what: "节点 2，证书：未能加载更改后的文件：见原始消息", fix: "", originals: ["no key"] },
  ]);
});
