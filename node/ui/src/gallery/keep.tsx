/** Keeps the jobs of the selected images. Keeping is final, so several need a confirmation. */

import { useState } from "preact/hooks";
import { keepJob } from "../api";
import { addToGallery, type Tile } from "../draw/gallery-state";
import { Dialog } from "../parts/dialog";
import { t } from "../texts";
import type { Job } from "../wire";
import { CONCURRENT_REQUESTS, chunks, failuresOf, running, runTask, Task } from "./task";
import { imageCount, isKept, jobsOf, tilesOf } from "./tiles";

export function KeepButton({ tiles }: { tiles: Tile[] }) {
  const [asked, setAsked] = useState<Tile[] | null>(null);
  const unkept = tiles.filter(({ job }) => !isKept(job));
  const begin = () => {
    const jobs = jobsOf(unkept);
    if (imageCount(jobs) > 1) setAsked(unkept);
    else void keepJobs(jobs);
  };
  return (
    <>
      <button type="button" disabled={unkept.length === 0 || !!running.value} onClick={begin}>
        {t.value.keep}
      </button>
      {asked && <KeepDialog tiles={asked} onClose={() => setAsked(null)} />}
    </>
  );
}

function KeepDialog({ tiles, onClose }: { tiles: Tile[]; onClose: () => void }) {
  const jobs = jobsOf(tiles);
  const images = imageCount(jobs);
  const confirm = () => {
    onClose();
    void keepJobs(jobs);
  };
  return (
    <Dialog title={t.value.galleryKeepTitle} onClose={onClose}>
      <p>{t.value.galleryKeepFinal}</p>
      {images > tiles.length && <p>{t.value.galleryKeepOthers(images - tiles.length)}</p>}
      <div class="buttons">
        <button type="button" class="main" onClick={confirm}>
          {t.value.galleryKeepCount(images)}
        </button>
        <button type="button" onClick={onClose}>
          {t.value.cancel}
        </button>
      </div>
    </Dialog>
  );
}

function keepJobs(jobs: Job[]): Promise<void> {
  const task = new Task(t.value.galleryKeeping, imageCount(jobs));
  const kept: Job[] = [];
  const keepOne = async (job: Job) => {
    try {
      kept.push(await keepJob(job.id));
    } catch (error) {
      task.failures.push(...failuresOf(tilesOf(job), error));
    }
    task.done.value += job.images.length;
  };
  return runTask(task, async () => {
    for (const group of chunks(jobs, CONCURRENT_REQUESTS)) {
      if (!task.isCancelled) await Promise.all(group.map(keepOne));
    }
    addToGallery(...kept);
    return t.value.galleryKeptCount(imageCount(kept));
  });
}
