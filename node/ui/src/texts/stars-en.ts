/** English texts for kept images. */

const images = (n: number) => (n === 1 ? "1 image" : `${n.toLocaleString("en")} images`);

export const starsEn = {
  star: "Keep",
  unstar: "Stop keeping",
  starred: "Kept",
  starredArchiving: "Kept, copying …",
  starHint: "Keep this job's images, so that they do not expire",
  starArchivesHint: "Keep this job's images. They are copied to object storage, which is final.",
  starArchivedHint: "Kept in object storage, which cannot be undone.",
  starNotChanged: "It was not changed",
  noneStarred: "No kept images yet. Click Keep on an image under All.",
  starsDoNotExpire: "Kept images do not expire.",
  starsUnavailable: "This node cannot keep images now: download those that you need.",

  starTitle: "Keep images",
  starEffect: "Kept images do not expire. You can stop keeping them later.",
  starFinal:
    "Kept images are copied to object storage. They do not expire, and cannot be deleted here.",
  starOthers: (n: number) =>
    `Only a whole job can be kept, so this includes ${images(n)} that you did not select.`,
  starCount: (n: number) => `Keep ${images(n)}`,
  starring: "Keeping",
  starredCount: (n: number) => `Kept ${images(n)}.`,

  unstarTitle: "Stop keeping images",
  unstarEffect:
    "These images then expire like any other. If the cluster is at its limit of finished jobs, old ones are deleted at once.",
  unstarOverdue: (n: number) => `${images(n)} will be deleted at once: the retention has passed.`,
  unstarCount: (n: number) => `Stop keeping ${images(n)}`,
  unstarring: "Updating",
  unstarredCount: (n: number) => `Stopped keeping ${images(n)}.`,
};
