/** The name of a piece of evidence. That of a check's result is the check's own. */
export const evidenceTitle = (kind = "") => /^query:(?:built-in )?(.*)/s.exec(kind)?.[1] ?? kind.replace(/[._]/g, " ");
