/**
 * Why peers refuse a call, and why an attempt failed, in Chinese.
 *
 * A sentence that is known is said whole, as in peers.ts. Of any other the code beside it tells the kind, and the
 * peer's own words follow: they hold the bound or the name that a person needs.
 */

import { speaker } from "./peers";

/** Kinds of refusals, by the code of `/api/v1`; a test looks for new ones in the peers' source. */
export const codes: Record<string, string> = {
  invalid_argument: "请求有误",
  not_found: "找不到所指的对象",
  failed_precondition: "目前的状态不允许",
  idempotency_conflict: "此标识已用于另一个请求",
  tenant_full: "该租户的任务数已达上限",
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
  range_not_satisfiable: "所要的部分不存在",
  cancelled: "任务已取消",
  job_failed: "任务失败",
  deadline_missed: "任务未能在期限内完成",
  internal: "节点内部出错",
};

/** As `sentences` in peers.ts. */
export const refusals: [english: string, chinese: string][] = [
  // By the state, which all peers agree upon.
  ["the queue is full: its bound is {0}; try again later", "队列已满，上限为 $1；请稍后重试"],
  [
    "the queue has jobs of {0} tenants, its bound; try again when one of them has none left",
    "队列中已有 $1 个租户的任务，达到上限；请等其中一个租户的任务全部结束后再试",
  ],
  [
    "this idempotency key or job id was used for another request, job {0}; repeat that one as it was, or use a new one",
    "此标识已用于另一个请求（任务 $1）；请原样重复该请求，或使用新的标识",
  ],
  ["no such job; it was never accepted, or it is past its retention", "没有这个任务：从未被接受，或已超过保留期限"],
  ["the lease has ended; the newest token of this job is {}", "租约已结束；此任务最新的令牌是 $1"],
  ["the job is not waiting in the queue", "该任务不在队列中等待"],
  ["the job has ended", "该任务已结束"],
  ["no such node; register it first", "没有这个节点；请先登记"],
  ["the node has been restarted since; its incarnation is {0}", "该节点此后已重启；现在是第 $1 次运行"],
  ["every slot of the node is taken", "该节点的槽位都已占用"],
  ["the roster holds {} nodes, its bound; remove one first", "名册已有 $1 个节点，达到上限；请先移除一个"],
  ["the tenant has {0} unfinished jobs, its bound; try again later", "该租户已有 $1 个未完成的任务，达到上限；请稍后重试"],
  [
    "the settings have been changed since; their version is {0}: look again, then retry",
    "设置此后已被更改，现为版本 $1；请查看后重试",
  ],
  ["the queue is paused; resume it first", "队列已暂停；请先恢复"],
  ["the node is being drained; resume it first", "该节点正在排空；请先恢复"],
  ["the cluster is at feature level {0}; upgrade every peer first", "集群的功能级别是 $1；请先升级每个节点"],

  // On the way into the log.
  ["{COMMANDS_WAITING_MAX} commands wait for the log, the bound; try again later", "已有 $1 条命令等待写入日志，达到上限；请稍后重试"],
  ["no leader took the command in time; try again later", "没有领导者及时接受；请稍后重试"],
  ["this peer takes no commands any more: {0}", "此节点不再接受命令：$1"],
  ["no leader is known; try again later", "目前没有领导者；请稍后重试"],
  ["this peer led, and may lead no more: {reason}", "此节点曾是领导者，可能已不再是：$1"],
  ["this peer is leaving; submit the job to another peer", "此节点正在退出；请向另一个节点提交"],
  [
    "the unfinished jobs take {bytes} bytes, and the bound is {bytes_max}; try again later",
    "未完成的任务占用 $1 字节，上限为 $2；请稍后重试",
  ],
  [
    "{what} needs a cluster of feature level {level}, this one has {has}; it rises by itself once every member runs " +
      "a version that knows it",
    "$$1需要集群达到功能级别 $2，目前是 $3；每个成员都运行新版本后会自动提高",
  ],
  ["guidance, or a picture to begin from,", "引导或起点图片"],
  ["a LoRA", "使用 LoRA "],
  ["no LoRA is called {name:?}; this model has {there}", "没有名为 $1 的 LoRA；此模型有：$2"],
  ["the LoRA name {name:?} is ambiguous; use one of {candidates}", "LoRA 名称 $1 有歧义；请使用以下之一：$2"],

  // At the door of a peer.
  ["{open} calls are open at this peer, its bound; try another, or later", "此节点已有 $1 个未结束的请求，达到上限；请换一个节点，或稍后重试"],
  ["clients are sending {mib} MiB to this peer, its bound; try another, or later", "此节点正在接收 $1 MiB，达到上限；请换一个节点，或稍后重试"],
  ["{AT_ONCE_MAX} pictures are taken at a time, {AT_ONCE_OF_ONE} of one caller; ask again in a moment", "同时最多接收 $1 张图片，每个调用方 $2 张；请稍后再试"],
  [
    "the page was opened by the name {host}, and any site could have that lead here; add it to listen.hosts in the " +
      "configuration of each peer, or open the page by a peer's IP address",
    "打开页面所用的域名是 $1，而任何网站都能让自己的域名指向这里；请把它加入每个节点配置的 listen.hosts，或通过节点的 IP 地址打开页面",
  ],
  ["seed {seed} with {images} images goes beyond 64 bits; use a smaller seed", "种子 $1 加上 $2 张图片超出 64 位；请使用较小的种子"],

  // Handing the lead over.
  ["this node does not lead, so it cannot hand the lead over", "此节点不是领导者，无法移交领导权"],
  ["node {0} is no voter; `atelier member list` says who is", "节点 $1 不是投票成员；`atelier member list` 会列出投票成员"],
  ["node {0} does not answer; start it, or choose another", "节点 $1 没有应答；请启动它，或选择其他节点"],
  [
    "there is no other voter to hand the lead to; add and promote one, or start those that are down",
    "没有其他投票成员可接任；请添加并给予投票权，或启动停止的成员",
  ],
  ["node {node} is {entries} entries behind; let it catch up first", "节点 $1 落后 $2 个条目；请等它赶上"],
  ["node {0} did not take over in time; see who leads", "节点 $1 未能及时接任；请查看谁是领导者"],
  ["the node stopped taking part: {0}", "该节点已不再参与：$1"],

  // Why an attempt failed, or the job with it.
  ["engine crashed: {0}", "引擎崩溃：$$1"],
  ["{what}; its last words: {words}", "$$1；其最后输出：$2"],
  ["the engine's process ended", "引擎进程已退出"],
  ["the engine was silent for {silence:?}", "引擎 $1 没有响应"],
  ["cannot start {program}: {error}", "无法启动 $1：$2"],
  ["request was not taken: {error}", "引擎未接受请求：$1"],
  ["request was not taken within {within:?}", "引擎在 $1 内未接受请求"],
  ["the attempt ran longer than max_runtime_s {max_runtime_s}", "本次尝试超过了时限 $1 秒"],
  ["the deadline passed, {} s after the job was accepted", "已过期限：接受后 $1 秒仍未完成"],
  ["a picture to begin from: {error}", "起点图片：$$1"],
  ["no peer has the artifact {0}", "没有节点存有 $1"],
  ["no peer that answers has the artifact {digest}; {silent} did not answer", "响应的节点都没有 $1；$2 个节点没有响应"],
  ["artifact has {0} bytes, at most {ARTIFACT_BYTES_MAX} are allowed", "图片有 $1 字节，最多允许 $2 字节"],
  [
    "{what} hold a value that is no finite number; check the weights, and never compute in F16",
    "$$1含有非有限的数值；请检查权重，且不要用 F16 计算",
  ],
];

const said = speaker(refusals);

/** Why an attempt failed; what is not known, such as an error of the system's, stays as it is. */
export function errorInChinese(text: string): string {
  return said(text) ?? text;
}

/** Why a call was refused. */
export function refusalInChinese(code: string, text: string): string {
  const kind = codes[code];
  return said(text) ?? (kind ? `${kind}（${text}）` : text);
}
