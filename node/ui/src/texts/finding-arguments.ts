/** Translates those arguments of a finding that are English text. The others are names and numbers. */

import type { Detail } from "../wire";
import { webhookErrorInChinese } from "./jobs-zh";
import { failureInChinese, regionWordInChinese } from "./stored";

/** By `kind`, as in `node/artifacts/src/inventory/needs.rs`. `$1` is the name. */
export const items: Record<string, string> = {
  model: "模型 $1",
  lora: "LoRA $1",
  controlnet: "ControlNet $1",
  job_file: "任务 $1 的 LoRA 或 ControlNet",
  input: "任务 $1 的输入图片",
  result: "任务 $1 的图片",
  probe: "发布的探测图片",
  upload: "上传的图片",
  catalog: "服务器池 $1 的目录",
};

/** By their numbers on Linux. */
const SYSTEM_ERRORS: Record<string, string> = {
  13: "没有权限",
  28: "磁盘空间不足",
  104: "连接被重置",
  110: "连接超时",
  111: "连接被拒绝",
  113: "无法到达主机",
};

/** These arguments quote an error, which may be any text of a library, a driver or a server. */
const ERRORS = ["reason", "detail", "remedy"];

export function argumentInChinese(detail: Detail, name: string): string {
  const { args } = detail;
  const value = args[name] ?? "?";
  if (ERRORS.includes(name)) return errorInChinese(detail, value) ?? "见原始消息";
  if (name === "item") return items[args.kind ?? ""]?.replace("$1", args.name ?? "") ?? value;
  if (name === "target") return regionWordInChinese(value);
  if (name === "who") return value.replace(/^key /, "密钥 ");
  return name === "nodes" ? value.replaceAll("node ", "节点 ") : value;
}

/** Lists the quoted errors that have no translation. */
export function untranslatedErrors(details: Detail[]): string[] {
  return details.flatMap((detail) =>
    ERRORS.flatMap((name) => detail.args[name] ?? []).filter((it) => !errorInChinese(detail, it)),
  );
}

function errorInChinese({ code }: Detail, error: string): string | undefined {
  if (code === "webhook_attempt_failed") return webhookErrorInChinese(error);
  const failure = failureInChinese(error);
  if (failure !== error) return failure;
  return SYSTEM_ERRORS[/\(os error (\d+)\)$/.exec(error)?.[1] ?? ""];
}
