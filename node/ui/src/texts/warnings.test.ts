import { expect, it } from "vitest";
import { warnings } from "./codes/warnings";
import { warningInChinese } from "./warnings";

it("a warning is summarised by its code and keeps its English details", () => {
  expect(warningInChinese("prompt_truncated", "600 tokens")).toBe(
    "提示词过长，模型只读取了开头部分（600 tokens）",
  );
  expect(warningInChinese("added_later", "new")).toBe("部分请求未按原样执行（new）");
});

it("every warning of the catalog has its own text or summary", () => {
  for (const code of Object.keys(warnings)) {
    expect(warningInChinese(code, "text"), code).not.toBe(warningInChinese("added_later", "text"));
  }
});
