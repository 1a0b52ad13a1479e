/** Shows the progress of a bulk action, and then its result. */

import { count } from "../format";
import { locale, t } from "../texts";
import { fileName } from "./file-name";
import { select } from "./state";
import { type Report, report, running } from "./task";
import { tileKey } from "./tiles";

const FAILURES_SHOWN = 3;

export function TaskProgress() {
  const task = running.value;
  if (!task) return null;
  return (
    <div class="gallery-task">
      <span>{task.label}</span>
      <progress aria-label={task.label} value={task.done.value} max={task.total} />
      <span>
        {count(task.done.value, locale.value)} / {count(task.total, locale.value)}
      </span>
      <button type="button" onClick={() => task.cancel()}>
        {t.value.cancel}
      </button>
    </div>
  );
}

export function TaskReport() {
  const failed = report.value?.failures.map(({ tile }) => tile) ?? [];
  return (
    <div role="status">
      {report.value && (
        <div class="gallery-task">
          <ReportText report={report.value} />
          {failed.length > 0 && (
            <button type="button" onClick={() => select(failed)}>
              {t.value.gallerySelectFailed}
            </button>
          )}
          <button type="button" class="quiet" onClick={() => (report.value = null)}>
            {t.value.close}
          </button>
        </div>
      )}
    </div>
  );
}

export function ReportText({ report: { summary, failures } }: { report: Report }) {
  return (
    <div class="gallery-report">
      <p>
        {summary}{" "}
        {failures.length > 0 && (
          <strong class="bad">{t.value.galleryFailed(failures.length)}</strong>
        )}
      </p>
      {failures.slice(0, FAILURES_SHOWN).map(({ tile, reason }) => (
        <p key={tileKey(tile)} class="hint">
          {fileName(tile)}: {reason}
        </p>
      ))}
      {failures.length > FAILURES_SHOWN && (
        <p class="hint">{t.value.galleryAndMore(failures.length - FAILURES_SHOWN)}</p>
      )}
    </div>
  );
}
