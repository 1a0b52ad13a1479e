/** Chinese texts for selecting and cancelling jobs in the job table, and for webhooks. */

import type { jobsEn } from "./jobs-en";

const number = (n: number) => n.toLocaleString("zh-CN");
const jobs = (n: number) => `${number(n)} 个任务`;

const WEBHOOK_STATES: Record<string, string> = {
  waiting: "等待任务结束",
  pending: "等待投递",
  delivered: "已送达",
  failed: "未送达，不再重试",
};

const WEBHOOK_ERRORS: Record<string, string> = {
  timeout: "接收方未及时响应",
  unreachable: "无法连接接收方",
  tls: "TLS 握手失败，请检查接收方的证书",
  not_allowed: "设置 webhooks.allow 已不再允许此 URL",
  no_cluster_token: "领导者没有用于签名的 cluster_token",
};

export function webhookErrorInChinese(code: string): string {
  return WEBHOOK_ERRORS[code] ?? code.replace(/^http_/, "接收方返回 HTTP ");
}

export const jobsZh: typeof jobsEn = {
  jobThumbnail: "图片",
  jobsSelection: "所选任务",
  jobSelect: (id) => `选择任务 ${id}`,
  jobsSelectPage: "选择本页",
  jobsSelectMatching: "选择全部匹配项",
  jobsSelectHint: "可以选择排队中和运行中的任务。",
  jobsNoneUnfinished: "没有匹配的排队中或运行中的任务。",
  jobsSelected: (n) => `已选 ${jobs(n)}`,
  jobsCancelSelected: "取消所选任务",
  jobsCancelTitle: (n) => `取消 ${jobs(n)}`,
  jobsCancelEffect: (queued, running) =>
    `${number(queued)} 个排队中，${number(running)} 个运行中。它们将停止，且不返回结果。`,
  jobsGoBack: "返回",
  jobsCancelling: "正在取消",
  jobsStop: "停止",
  jobsCancelled: (n) => `已取消 ${jobs(n)}。`,
  jobsHadFinished: (n) => `${jobs(n)}此前已结束。`,
  jobsLeft: (n) => `未取消且仍被选中：${jobs(n)}。`,
  webhookTitle: "Webhook 回调",
  webhookState: (state) => WEBHOOK_STATES[state] ?? `未知状态：${state}`,
  webhookError: (code) => `最近一次尝试：${webhookErrorInChinese(code)}。`,
  webhookRedeliver: "重新投递",
  webhookRedeliverEffect: "立即再次发送该事件，webhook-id 不变。",
};
