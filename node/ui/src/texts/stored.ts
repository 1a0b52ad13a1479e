/**
 * Translates the English sentences that the replicated log stores: the audit log's actions and the
 * errors of failed attempts. They have no codes, so they are matched against the server's templates.
 *
 * The first template that fits is used. `$1` is the content of the first braces: one word, or any
 * text at the end of the template. `$$1` is translated in turn.
 */

type Templates = [english: string, chinese: string][];

export const actions: Templates = [
  ["{act}; who asked for it left before its end", "$$1；发起者在完成前离开"],
  ["{act}; its outcome is not known", "$$1；结果未知"],
  ["add node {node} at {address}", "添加节点 $1，地址 $2"],
  ["remove node {}", "移除节点 $1"],
  ["put node {comes} into the place of node {leaves}", "用节点 $1 替换节点 $2"],
  ["give node {node} a vote", "给予节点 $1 投票权"],
  ["take the vote of node {node}", "取消节点 $1 的投票权"],
  ["hand the lead to node {leader}", "把领导权移交给节点 $1"],
  [
    "take the lead over from node {from}, after {seconds} s without a leader",
    "在无领导者 $2 秒后，从节点 $1 接过领导权",
  ],
  ["purge {purged} of the jobs that have ended", "清除 $1 个已结束的任务"],
  ["start a backup to object storage at node {}", "在节点 $1 开始备份到对象存储"],
  ["take a snapshot at node {node}", "在节点 $1 上制作快照"],
  ["back the cluster up at node {node}", "在节点 $1 上备份集群"],
  ["raise the feature level to {}", "把功能级别提高到 $1"],
  ["activate {}, which most nodes have", "启用多数节点所用的 $1"],
  ["activate {candidate}", "启用 $1"],
  ["adopt {label} as {name}", "把 $1 固定为 $2"],
  ["add model version {name} ({label})", "添加模型版本 $1（$2）"],
  ["remove model version {name}", "移除模型版本 $1"],
  ["revert to {} ({})", "回退到 $1（$2）"],
  ["start the rollout of {} ({})", "发布 $1（$2）"],
  ["promote {candidate}", "全量发布 $1"],
  ["roll back {} ({})", "回滚 $1（$2）"],
  ["add {what} ({:.12})", "添加 $$1（$2）"],
  [
    "add pool {name} with protocol {protocol} for node {node}",
    "为节点 $3 添加服务器池 $1，协议为 $2",
  ],
  ["add pool {name} with protocol {protocol}", "添加服务器池 $1，协议为 $2"],
  ["remove pool {name}", "移除服务器池 $1"],
  ["remove {what}", "移除 $1"],
  ["prefer no region", "不再优先使用任何区域"],
  ["make {region} the primary region", "把 $1 设为主区域"],
  ["switch from region {from} to {to} ({})", "从区域 $1 切换到 $2（$$3）"],
  ["drill of {}: {verdict}", "演练 $$1：$$2"],
  [
    "move the vote of node {from} to node {to} in region {region}",
    "把节点 $1 的投票权移给节点 $2（区域 $3）",
  ],
  ["{act} for pool {pool}", "$$1，仅限服务器池 $2"],
  ["create key {} with role worker", "创建工作节点密钥 $1"],
  ["create key {name} with role {}", "创建密钥 $1，角色为 $2"],
  ["revoke key {}", "吊销密钥 $1"],
  ["set anonymous access to {}", "把匿名访问权限设为 $1"],
  ["close the cluster with admin key {}", "启用集群认证，管理员密钥为 $1"],
  ["mute node {} for {duration_s} s", "静默节点 $1，持续 $2 秒"],
  ["unmute node {}", "解除节点 $1 的静默"],
  ["node {}: {}", "节点 $1：$$2"],
  ["drain", "排空"],
  ["resume", "恢复"],
  ["set label {label}={value}", "设置标签 $1=$2"],
  ["take away label {label}", "去掉标签 $1"],
  ["set {}", "设置 $$1"],
  ["{}=default", "$1=默认"],
  ["{}={value}", "$1=$2"],
];

/** The values inside the actions about regions. */
const regionWords: Templates = [
  ["unhealthy", "健康检查失败"],
  ["slow", "接受请求太慢"],
  ["requested", "管理员操作"],
  ["failback", "主区域已恢复"],
  ["passed", "通过"],
  ["failed", "未通过"],
  ["leader", "领导者"],
  ["node {node}", "节点 $1"],
  ["region {region}", "区域 $1"],
];

export const failures: Templates = [
  ["no LoRA is called {name:?}; this model has {there}", "没有名为 $1 的 LoRA；此模型有：$2"],
  [
    "the LoRA name {name:?} is ambiguous; use one of {candidates}",
    "LoRA 名称 $1 有歧义；请使用以下之一：$2",
  ],
  ["cancelled by a client", "由客户端取消"],
  ["its client left", "客户端已断开"],
  ["the model version that it names is no longer active", "它指定的模型版本已不是当前版本"],
  [
    "a probe took {ms} ms, and {stable_ms} ms on the stable version",
    "一次试生成用时 $1 毫秒，稳定版本用时 $2 毫秒",
  ],
  [
    "{STRIKES_MAX} jobs failed on it and succeeded on the stable version",
    "$1 个任务在该版本上失败，但在稳定版本上成功",
  ],
  ["{CANDIDATE_FAILURES_MAX} jobs failed on it", "$1 个任务在该版本上失败"],
  [
    "{failed} jobs failed on it, and no node serves the stable version",
    "$1 个任务在该版本上失败，且没有节点运行稳定版本",
  ],
  ["{CANARIES_MAX} canaries stopped responding or were drained", "$1 个金丝雀节点失去响应或被排空"],
  ["engine crashed: {0}", "引擎崩溃：$$1"],
  ["{what}; its last words: {words}", "$$1；其最后输出：$2"],
  ["the engine's process ended", "引擎进程已退出"],
  ["the engine was silent for {silence:?}", "引擎 $1 没有响应"],
  ["cannot start {program}: {error}", "无法启动 $1：$2"],
  ["request was not taken: {error}", "引擎未接受请求：$1"],
  ["request was not taken within {within:?}", "引擎在 $1 内未接受请求"],
  ["the attempt ran longer than max_runtime_s {max_runtime_s}", "本次尝试超过了时限 $1 秒"],
  ["the deadline passed, {} s after the job was accepted", "已过期限：接受后 $1 秒仍未完成"],
  ["cannot fetch an input image: {error}", "输入图片：$$1"],
  ["cannot fetch an input: {error}", "输入文件：$$1"],
  ["no node has the artifact {0}", "没有节点存有 $1"],
  [
    "no reachable node has the artifact {digest}; {silent} did not respond",
    "响应的节点都没有 $1；$2 个节点没有响应",
  ],
  [
    "artifact has {0} bytes, at most {ARTIFACT_BYTES_MAX} are allowed",
    "图片有 $1 字节，最多允许 $2 字节",
  ],
  [
    "{what} hold a value that is no finite number; check the weights, and never compute in F16",
    "$$1含有非有限的数值；请检查权重，且不要用 F16 计算",
  ],
];

/** The wording of 0.1, which stored jobs still hold. */
const formerFailures: Templates = [
  ["a picture to begin from: {error}", "输入图片：$$1"],
  ["no peer has the artifact {0}", "没有节点存有 $1"],
  [
    "no peer that answers has the artifact {digest}; {silent} did not answer",
    "响应的节点都没有 $1；$2 个节点没有响应",
  ],
];

/** Says in Chinese what a table knows; undefined where it knows no such sentence. */
function speaker(table: Templates): (text: string) => string | undefined {
  const known = table.map(([english, chinese]) => ({
    pattern: patternOf(english, chinese),
    chinese,
  }));
  const said = (text: string): string | undefined => {
    const list = text.split(", ");
    const each = list.length > 1 ? list.map(said) : [undefined];
    if (each.every((one) => one !== undefined)) return each.join("，");
    for (const { pattern, chinese } of known) {
      const held = pattern.exec(text);
      if (!held) continue;
      return chinese.replace(/(\$\$?)(\d)/g, (_, sign: string, place: string) => {
        const part = held[Number(place)] ?? "";
        return sign === "$" ? part : (said(part) ?? part);
      });
    }
    return undefined;
  };
  return said;
}

function patternOf(english: string, chinese: string): RegExp {
  const words = english
    .split(/\{[^}]*\}/)
    .map((word) => word.replace(/[.*+?^${}()|[\]\\]/g, "\\$&"));
  const held = (place: number) =>
    chinese.includes(`$$${place}`) || (place === words.length - 1 && words[place] === "")
      ? "(.*)"
      : "(\\S+)";
  return new RegExp(
    `^${words.map((word, place) => (place === 0 ? word : held(place) + word)).join("")}$`,
    "s",
  );
}

const action = speaker([...actions, ...regionWords]);
const regionWord = speaker(regionWords);
const failure = speaker([...failures, ...formerFailures]);

/** Translates an action of the audit log; an unknown one stays in English. */
export function actionInChinese(text: string): string {
  return action(text) ?? text;
}

/** Translates the cause of a region switch or the target of a drill. */
export function regionWordInChinese(text: string): string {
  return regionWord(text) ?? text;
}

/** Translates the error of an attempt; an unknown one, such as a system error, stays in English. */
export function failureInChinese(text: string): string {
  return failure(text) ?? text;
}
