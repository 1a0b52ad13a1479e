/** Translates the server's errors and findings to Chinese by their codes. */

import type { Detail } from "../wire";
import { cluster } from "./codes/cluster";
import { errors } from "./codes/errors";
import { findings } from "./codes/findings";
import { http } from "./codes/http";
import { imports } from "./codes/imports";
import { loras } from "./codes/loras";
import { warnings } from "./codes/warnings";
import { workers } from "./codes/workers";
import { argumentInChinese } from "./finding-arguments";

/** A template for each code of the server's catalogs; `{name}` stands for an argument. */
export const templates = new Map(
  Object.entries({
    ...cluster,
    ...errors,
    ...findings,
    ...http,
    ...imports,
    ...loras,
    ...warnings,
    ...workers,
  }),
);

/** The kinds of errors, by `error.code`. They introduce a message whose own codes are unknown. */
export const kinds: Record<string, string> = {
  invalid_argument: "请求有误",
  not_found: "找不到所指的对象",
  unauthenticated: "需要有效的 API 密钥",
  permission_denied: "你的角色没有此权限",
  failed_precondition: "目前的状态不允许",
  idempotency_conflict: "此标识已用于另一个请求",
  tenant_full: "该租户的任务数已达上限",
  rate_limited: "此 API 密钥已达到限额",
  full: "已达上限，请稍后重试",
  busy: "此节点正忙，请稍后重试或换一个节点",
  cross_site: "其他网站的页面不能在此操作",
  unknown_host: "此节点不认识打开页面所用的域名",
  unavailable: "集群暂时无法接受，请稍后重试",
  outcome_unknown: "结果未知，再次提交仍是同一个请求",
  timeout: "请求未能及时送达",
  incomplete: "请求在途中中断",
  too_large: "请求过大",
  headers_too_large: "请求头过大",
  unsupported_media_type: "不接受此类内容",
  unsupported_encoding: "请求内容请勿压缩",
  method_not_allowed: "此地址不接受该操作",
  model_not_found: "没有节点提供该模型",
  range_not_satisfiable: "所要的部分不存在",
  cancelled: "任务已取消",
  job_failed: "任务失败",
  deadline_missed: "任务未能在期限内完成",
  response_interrupted: "响应已中断",
  overloaded: "服务器过载",
  response_too_large: "响应过大",
  internal: "节点内部出错",
};

/** Returns `undefined` unless every part has a known code, as with an older or a newer node. */
function translate(
  details: Detail[],
  argument = ({ args }: Detail, name: string) => args[name] ?? "?",
): string | undefined {
  const parts = details.map((detail) =>
    templates.get(detail.code)?.replace(/\{(\w+)\}/g, (_, name: string) => argument(detail, name)),
  );
  return parts.length > 0 && !parts.includes(undefined) ? parts.join("；") : undefined;
}

/** Translates one text of a finding, or returns the English. */
export function findingInChinese(text: string, details: Detail[] = []): string {
  return translate(details, argumentInChinese) ?? text;
}

/** Translates an error, or returns its kind with the English. */
export function refusalInChinese(code: string, text: string, details: Detail[]): string {
  const kind = kinds[code];
  return translate(details) ?? (kind ? `${kind}（${text}）` : text);
}
