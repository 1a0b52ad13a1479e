/** Counts votes, slots and log entries for display. Whether they are enough is a finding. */

import type { Cluster, Member } from "../wire";

export interface Quorum {
  voters: number;
  alive: number;
  /** How many must agree. */
  needed: number;
  /** How many more may fail; negative: a majority is lacking. */
  margin: number;
}

export function quorumOf(members: Member[]): Quorum {
  const voters = members.filter((member) => member.role === "voter");
  const alive = voters.filter((member) => member.alive).length;
  const needed = Math.floor(voters.length / 2) + 1;
  return { voters: voters.length, alive, needed, margin: alive - needed };
}

/** Slots that jobs are given to. */
export function slotsThatDraw(members: Member[]): number {
  return members.filter(draws).reduce((sum, member) => sum + member.slots, 0);
}

function draws(member: Member): boolean {
  return member.alive && !member.draining && member.slots > 0;
}

/** Slots of a member's queue before and after it is drained. */
export function drained(all: Member[], node: number): { before: number; after: number } {
  const serves = all.find((member) => member.node === node)?.serves ?? null;
  const members = all.filter((member) => (member.serves ?? null) === serves);
  const left = members.map((member) => (member.node === node ? { ...member, draining: true } : member));
  return { before: slotsThatDraw(members), after: slotsThatDraw(left) };
}

/** The leader's last index: by the leader itself, else what the peer that answered has, which may be behind. */
export function lastIndex(told: Cluster): number {
  const leader = told.members.find((member) => member.leader);
  return Math.max(leader?.matched_index ?? 0, told.last_log_index);
}

/** Entries of the leader that are not known to be on the member's disk; null: not known. */
export function lagOf(member: Member, last: number): number | null {
  // 0: the leader does not know.
  return member.matched_index === 0 ? null : Math.max(0, last - member.matched_index);
}
