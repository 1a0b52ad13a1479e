/** The Delete button and its confirmation. */

import { batch } from "@preact/signals";
import { useMemo, useState } from "preact/hooks";
import { apiKey, may } from "../access";
import { removeFromGallery, type Tile } from "../draw/gallery-state";
import { forgetJobs } from "../draw/jobs";
import { Dialog } from "../parts/dialog";
import { t } from "../texts";
import type { Job } from "../wire";
import { deleteAll, type Plan, planDeletion } from "./deletion";
import { ReportText } from "./report";
import { type Report, report, running } from "./task";
import { imageCount } from "./tiles";

export function DeleteButton({ tiles }: { tiles: Tile[] }) {
  // A snapshot, so that the user confirms exactly what the dialog describes.
  const [asked, setAsked] = useState<Tile[] | null>(null);
  const isAllowed = apiKey.value !== "" || may("admin");
  return (
    <>
      <button
        type="button"
        name="delete"
        disabled={!isAllowed || tiles.length === 0 || !!running.value}
        title={isAllowed ? undefined : t.value.galleryDeleteNeedsKey}
        onClick={() => setAsked(tiles)}
      >
        {t.value.galleryDelete}
      </button>
      {asked && <DeleteDialog tiles={asked} onClose={() => setAsked(null)} />}
    </>
  );
}

function DeleteDialog({ tiles, onClose }: { tiles: Tile[]; onClose: () => void }) {
  const plan = useMemo(() => planDeletion(tiles), [tiles]);
  const [isBusy, setBusy] = useState(false);
  const [failed, setFailed] = useState<Report | null>(null);
  const confirm = async (jobs: Job[]) => {
    setBusy(true);
    const { gone, ...result } = await deleteAll(jobs);
    if (result.failures.length > 0) setFailed(result);
    else onClose();
    batch(() => {
      report.value = result;
      forgetJobs(gone);
      removeFromGallery(new Set(gone));
    });
  };
  return (
    <Dialog title={t.value.galleryDeleteTitle} onClose={onClose}>
      {failed ? (
        <div role="alert">
          <ReportText report={failed} />
        </div>
      ) : (
        <Question plan={plan} isBusy={isBusy} onConfirm={confirm} onClose={onClose} />
      )}
    </Dialog>
  );
}

interface QuestionProps {
  plan: Plan;
  isBusy: boolean;
  onConfirm: (jobs: Job[]) => void;
  onClose: () => void;
}

function Question({ plan, isBusy, onConfirm, onClose }: QuestionProps) {
  const [hasAgreed, setAgreed] = useState(false);
  const jobs = hasAgreed ? plan.all : plan.whole;
  const tenants = [...new Set(jobs.map((job) => job.tenant))].sort().join(", ");
  const shared = imageCount(plan.all) - imageCount(plan.whole) - plan.unselectedImages;
  const isBlocked = isBusy || jobs.length === 0;
  return (
    <>
      <p>
        {t.value.galleryDeleteFinal} {t.value.galleryKeptNotDeleted}
      </p>
      {plan.keptImages > 0 && <p>{t.value.galleryKeptSelected(plan.keptImages)}</p>}
      {plan.unselectedImages > 0 && (
        <div class="callout warn">
          <p>{t.value.gallerySharedJobs(shared)}</p>
          <label class="gallery-agree">
            <input type="checkbox" checked={hasAgreed} onChange={() => setAgreed(!hasAgreed)} />
            {t.value.galleryDeleteOthers(plan.unselectedImages)}
          </label>
        </div>
      )}
      {may("view") && tenants && <strong>{t.value.galleryTenants(tenants)}</strong>}
      <div class="buttons">
        <button
          type="button"
          class="gallery-danger"
          disabled={isBlocked}
          onClick={() => onConfirm(jobs)}
        >
          {isBusy ? t.value.galleryDeleting : t.value.galleryDeleteCount(imageCount(jobs))}
        </button>
        <button type="button" disabled={isBusy} onClick={onClose}>
          {t.value.cancel}
        </button>
      </div>
    </>
  );
}
