/** A job's webhook and the state of its delivery. */

import { send } from "../api";
import { asked, plain } from "../cluster/acts";
import * as cli from "../cluster/cli";
import { Section } from "../cluster/panel";
import { t } from "../texts";
import type { Job } from "../wire";

const COLOURS: Record<string, string> = { pending: "busy", delivered: "ok", failed: "fail" };

export function Webhook({ job, onChange }: { job: Job; onChange: (job: Job) => void }) {
  const texts = t.value;
  const state = job.webhook_state ?? "";
  const ask = () => {
    asked.value = {
      ...plain,
      title: texts.webhookRedeliver,
      effects: [texts.webhookRedeliverEffect],
      takesReason: false,
      cli: () => cli.redeliverWebhook(job.id),
      run: async () => onChange(await send<Job>("POST", `/api/v1/jobs/${job.id}/redeliver`, {})),
    };
  };
  const button = state !== "waiting" && (
    <button type="button" onClick={ask}>
      {texts.webhookRedeliver}
    </button>
  );
  return (
    <Section id="job-webhook" title={texts.webhookTitle} aside={button}>
      <p class="code">{job.webhook}</p>
      <div role="status">
        <span class={`dot ${COLOURS[state] ?? ""}`}>{texts.webhookState(state)}</span>
        {job.webhook_error && <p class="hint">{texts.webhookError(job.webhook_error)}</p>}
      </div>
    </Section>
  );
}
