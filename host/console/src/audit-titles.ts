import type { AuditEntry } from "./api.gen";
import { capitalize } from "./format";

const asWords = (name: string) => name.replace(/[._]/g, " ");

/** The host's title, or the kind in words if a host of an earlier release has answered. */
export const entryTitle = ({ text, kind = "" }: AuditEntry) => text?.title ?? capitalize(asWords(kind));

/** The name of a piece of evidence. That of a check's result is the check's own. */
export const evidenceTitle = (kind = "") => /^query:(?:built-in )?(.*)/s.exec(kind)?.[1] ?? asWords(kind);
