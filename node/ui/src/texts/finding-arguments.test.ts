import { join } from "node:path";
import { expect, it } from "vitest";
import { items, untranslatedErrors } from "./finding-arguments";
import { findingInChinese } from "./messages";
import { filesOf, HEALTH, NODE, source } from "./peers-source";

const translated = (code: string, args: Record<string, string>) =>
  findingInChinese("", [{ code, args }]);

it("every kind of stored item has a translation", () => {
  const needs = source(join(NODE, "artifacts/src/inventory/needs.rs"));
  const kinds = [...needs.matchAll(/=> \("(\w+)", "/g)].map(([, kind]) => kind);
  expect(Object.keys(items).toSorted()).toEqual(kinds.toSorted());
});

it.each([
  ["copies_missing", { item: "an image of job 7", kind: "result", name: "7" }, "任务 7 的图片"],
  ["peer_unreachable", { reason: "tcp: Connection refused (os error 111)" }, "连接被拒绝"],
  ["drill_failed", { target: "region 1" }, "区域 1"],
  ["rollback_detail", { detail: "3 jobs failed on it" }, "3 个任务在该版本上失败"],
  ["webhook_attempt_failed", { reason: "timeout" }, "接收方未及时响应"],
  ["paused_since", { who: "key 1" }, "密钥 1"],
  ["cluster_ids_differ", { nodes: "node 1 = 7" }, "节点 1 = 7"],
])("%s has no English", (code, args, expected) => {
  expect(translated(code, args)).toContain(expected);
  expect(translated(code, args)).not.toMatch(/[a-z]/);
  expect(untranslatedErrors([{ code, args }])).toEqual([]);
});

it("every error that a finding can quote is set apart if it is unknown", () => {
  const catalog = filesOf(join(HEALTH, "text")).map(source).join("\n");
  const entries = [...catalog.matchAll(/pub\S* (\w+)\(([^)]*)\) =/g)].flatMap(
    ([, code = "", names = ""]) =>
      (names.match(/\b(reason|detail|remedy|error|message|cause)\b/g) ?? []).map((name) => ({
        code,
        args: { [name]: "added later" },
      })),
  );
  // A webhook's reason is a code.
  const quoting = entries.filter(({ code }) => code !== "webhook_attempt_failed");
  expect(quoting.length).toBeGreaterThan(10);
  for (const detail of quoting) {
    expect(translated(detail.code, detail.args), detail.code).not.toContain("added later");
    expect(untranslatedErrors([detail]), detail.code).toEqual(["added later"]);
  }
});
