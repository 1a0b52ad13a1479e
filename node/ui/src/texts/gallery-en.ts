/** English texts for the gallery. */

const number = (n: number) => n.toLocaleString("en");
const images = (n: number) => (n === 1 ? "1 image" : `${number(n)} images`);

export const galleryEn = {
  galleryImages: "Images",
  galleryAll: "All",
  galleryCount: (n: number, more: boolean) => `${images(n)}${more ? " loaded" : ""}`,
  galleryFull: "The gallery has reached its size limit. Search to find older images.",
  galleryKeptFailed: (why: string) =>
    `Some kept images may be missing from this list. Retrying. Cause: ${why}`,
  galleryDamaged: (n: number, ids: string) =>
    `Kept jobs that are damaged in object storage and not shown: ${n}, including ${ids}. Ask an administrator to restore their files.`,

  galleryRetention: (age: string, jobs: number) =>
    `Images are deleted after ${age}, or sooner if the cluster has over ${number(jobs)} finished jobs.`,
  galleryExpiresIn: (time: string) => `Expires in ${time}`,
  galleryExpiresNow: "About to expire",

  gallerySelection: "Selection",
  gallerySelectImage: (prompt: string, seed: string) => `Select “${prompt}”, seed ${seed}`,
  gallerySelectAll: "Select all",
  gallerySelected: (n: number, size: string) => `${number(n)} selected, ${size}`,
  galleryClear: "Clear",
  galleryKeys: "Arrows move · Space selects · Shift selects a range · K keeps · Enter opens",
  galleryCompare: "Compare",
  galleryCompareHint: "Compare two selected images",
  galleryCancelled: "Cancelled.",
  galleryStopped: (why: string) =>
    `The action stopped early. Try again with fewer images. Cause: ${why}`,
  galleryFailed: (n: number) => `${images(n)} failed:`,
  galleryAndMore: (n: number) => `and ${number(n)} more`,
  gallerySelectFailed: "Select failed images",

  galleryZip: "Download zip",
  galleryZipHint: (size: string) =>
    `PNGs with their parameters, in zip files of about ${size} at most`,
  galleryDownloading: (parts: number, size: string) =>
    parts > 1
      ? `Downloading in ${parts} parts of up to ${size}. Allow multiple downloads if the browser asks.`
      : "Downloading",
  galleryDownloaded: (n: number) => `Downloaded ${images(n)}.`,

  galleryDelete: "Delete",
  galleryDeleteNeedsKey: "Sign in with an API key to delete images",
  galleryDeleteTitle: "Delete images",
  galleryDeleteFinal: "Deleting cannot be undone.",
  galleryKeptNotDeleted: "Kept images are not deleted.",
  galleryKeptSelected: (n: number) => `Skipped because kept: ${images(n)}.`,
  gallerySharedJobs: (n: number) =>
    `Jobs are deleted whole. ${images(n)} of your selection will stay, unless you also delete the other images of the same jobs.`,
  galleryDeleteOthers: (n: number) => `Also delete ${images(n)} that I did not select`,
  galleryTenants: (names: string) => `Tenants affected: ${names}`,
  galleryDeleteCount: (n: number) => `Delete ${images(n)}`,
  galleryDeleting: "Deleting …",
  galleryDeleted: (n: number) => `Deleted ${images(n)}.`,
  galleryAlreadyGone: (n: number) => `${images(n)} had already left the cluster.`,
  galleryUnfinished: "The job has not finished. Cancel it first.",
};
