/** English texts for selecting and cancelling jobs in the job table, and for webhooks. */

const number = (n: number) => n.toLocaleString("en");
const jobs = (n: number) => (n === 1 ? "1 job" : `${number(n)} jobs`);

const WEBHOOK_STATES: Record<string, string> = {
  waiting: "Waiting for the job to end",
  pending: "Delivery pending",
  delivered: "Delivered",
  failed: "Not delivered; no further attempts",
};

const WEBHOOK_ERRORS: Record<string, string> = {
  timeout: "the receiver did not respond in time",
  unreachable: "the receiver could not be reached",
  tls: "the TLS handshake failed; check the receiver's certificate",
  not_allowed: "the setting webhooks.allow no longer covers this URL",
  no_cluster_token: "the leader has no cluster_token to sign with",
};

export const jobsEn = {
  jobThumbnail: "Image",
  jobsSelection: "Selected jobs",
  jobSelect: (id: string) => `Select job ${id}`,
  jobsSelectPage: "Select page",
  jobsSelectMatching: "Select all matching",
  jobsSelectHint: "Queued and running jobs can be selected.",
  jobsNoneUnfinished: "No queued or running job matches.",
  jobsSelected: (n: number) => `${jobs(n)} selected`,
  jobsCancelSelected: "Cancel selected",
  jobsCancelTitle: (n: number) => `Cancel ${jobs(n)}`,
  jobsCancelEffect: (queued: number, running: number) =>
    `${number(queued)} queued and ${number(running)} running. They stop and return no results.`,
  jobsGoBack: "Go back",
  jobsCancelling: "Cancelling",
  jobsStop: "Stop",
  jobsCancelled: (n: number) => `Cancelled ${jobs(n)}.`,
  jobsHadFinished: (n: number) => `${jobs(n)} had already finished.`,
  jobsLeft: (n: number) => `Not cancelled, and still selected: ${jobs(n)}.`,
  webhookTitle: "Webhook",
  webhookState: (state: string) => WEBHOOK_STATES[state] ?? `Unknown state: ${state}`,
  webhookError: (code: string) =>
    `Last attempt: ${WEBHOOK_ERRORS[code] ?? code.replace(/^http_/, "the receiver returned HTTP ")}.`,
  webhookRedeliver: "Deliver again",
  webhookRedeliverEffect: "The event is sent again now, with the same webhook-id.",
};
