import { expect, it } from "vitest";
import { findingInChinese, kinds, refusalInChinese, templates } from "./messages";
import { filesOf, GATEWAY, HEALTH, httpFiles, source } from "./peers-source";

/** The code and the argument names of every message in the server's catalogs. */
function catalog(): [code: string, args: string[]][] {
  const entries = [...filesOf(GATEWAY), ...filesOf(HEALTH), ...httpFiles()]
    .map(source)
    .filter((text) => text.includes("message_catalog!"))
    .join("\n")
    .matchAll(/^ +pub(?:\(\w+\))? (\w+)\(([^)]*)\) =/gm);
  return [...entries].map(([, code = "", args = ""]) => [code, args.match(/\w+/g) ?? []]);
}

it("every code of the server is unique and has a translation", () => {
  const codes = catalog().map(([code]) => code);
  expect([...templates.keys()].toSorted()).toEqual(codes.toSorted());
});

it("every translation is Chinese and uses exactly its code's arguments", () => {
  for (const [code, args] of catalog()) {
    const template = templates.get(code) ?? "";
    const used = new Set([...template.matchAll(/\{(\w+)\}/g)].map(([, name]) => name));
    expect([...used].toSorted(), code).toEqual(args.toSorted());
    expect(template, code).toMatch(/\p{Script=Han}/u);
  }
});

it("every kind of error has a translation", () => {
  const answers = httpFiles().map(source).join("\n");
  const given = [...answers.matchAll(/(?:StatusCode::[A-Z_]+|::new\(status),\s*"(\w+)"/g)].map(
    ([, code = ""]) => code,
  );
  // Only stable-diffusion-webui's routes return this one, and the web UI does not call them.
  const expected = new Set(given.filter((code) => code !== "NotImplementedError"));
  expect(Object.keys(kinds).toSorted()).toEqual([...expected].toSorted());
});

it("an error is translated by its codes, whatever its English says", () => {
  const full = { code: "queue_full", args: { limit: "7000" } };
  const request = { code: "invalid_request", args: { reason: "$& {limit}" } };
  expect(refusalInChinese("full", "any text", [full, request])).toBe(
    "队列已满，上限为 7000 个任务；请稍后重试；请求有误（$& {limit}）",
  );
});

it("a message with missing or unknown codes keeps its English", () => {
  const later = [
    { code: "check_disk", args: {} },
    { code: "added_later", args: {} },
  ];
  expect(refusalInChinese("invalid_argument", "steps 60", [])).toBe("请求有误（steps 60）");
  expect(refusalInChinese("added_later", "new error", later)).toBe("new error");
  expect(findingInChinese("new finding", later)).toBe("new finding");
  expect(findingInChinese("4.0 GiB free")).toBe("4.0 GiB free");
});
