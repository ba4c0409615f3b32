'use strict';
// Finds out whether the target caused an error, also if a library has wrapped it.

/** @typedef {import('./generated/plugin/v1/CheckReply').CheckReply['errorClass']} ErrorClass */
/** @typedef {[RegExp, ErrorClass][]} Rules */

/**
 * The cause of an error. It has a class only if the target is at fault.
 * @typedef {{errorClass?: ErrorClass, detail: string, status?: number, isLocal?: boolean}} Fault
 */

// The codes of the errors that only this machine or its name server causes.
const LOCAL_CODES = /\b(EACCES|EADDRNOTAVAIL|EAFNOSUPPORT|EAI_AGAIN|EMFILE|ENETDOWN|ENETUNREACH|ENFILE|ENOBUFS|ENOMEM|EPERM)\b/;

/** @type {Rules} */
const CODES = [
  [/^(ETIMEDOUT|UND_ERR_\w+_TIMEOUT|PROTOCOL_SEQUENCE_TIMEOUT|57014)$/, 'ERROR_CLASS_TIMEOUT'],
  [/^(ECONNREFUSED|EHOSTUNREACH)$/, 'ERROR_CLASS_REFUSED'],
  [/^(ECONNRESET|EPIPE|UND_ERR_SOCKET|PROTOCOL_CONNECTION_LOST)$/, 'ERROR_CLASS_RESET'],
  [/^ENOTFOUND$/, 'ERROR_CLASS_DNS'],
  [/^(EPROTO$|ERR_SSL_|ERR_TLS_)|CERT|LEAF_SIGNATURE/, 'ERROR_CLASS_TLS'],
  [/^HPE_/, 'ERROR_CLASS_PROTOCOL'],
  // A database is starting, stopping or full.
  [/^(57P0[123]|53300|ER_CON_COUNT_ERROR|ER_SERVER_SHUTDOWN)$/, 'ERROR_CLASS_TARGET_STATUS'],
];

/**
 * Some drivers keep neither a cause nor a code. These rules apply to "Class name: message".
 * @type {Rules}
 */
const TEXTS = [
  [/^[\w ]*Timeout|: (\w+ ){0,2}(timed out|timeout( expired| of \d+ms exceeded)?)$|due to connection timeout/, 'ERROR_CLASS_TIMEOUT'],
  [/\bECONNREFUSED\b/, 'ERROR_CLASS_REFUSED'],
  [/(terminated|closed) unexpectedly|: stream has been aborted$/, 'ERROR_CLASS_RESET'],
];

/** @type {Record<number, ErrorClass>} */
const GRPC_CODES = { 4: 'ERROR_CLASS_TIMEOUT', 14: 'ERROR_CLASS_TARGET_STATUS' };

const MYSQL_TIMEOUTS = [1969, 3024]; // of a statement, in MariaDB and MySQL

const USERINFO = /([^\s:/@'"]*:)(?!\/\/)[^\s'"]+@/g;
const SECRET = /((?:password|passwd|pwd|secret|token|key|signature)=)('[^']*'|[^\s&'"]+)/gi;
const MAX_CAUSES = 64;

/**
 * Returns the message on one line, without the credentials of URLs and connection strings.
 * @type {(error: any) => string}
 */
function text(error) {
  const parts = [error?.message, error?.code, error?.name, error];
  const message = parts.find((part) => part && typeof part === 'string') ?? 'unknown error';
  return message.slice(0, 4096).replace(/\s+/g, ' ').trim().replace(USERINFO, '$1***@').replace(SECRET, '$1***');
}

/** @type {(rules: Rules, subject: string) => ErrorClass} */
const match = (rules, subject) => rules.find(([pattern]) => pattern.test(subject))?.[1];

/** @type {(error: any) => number | undefined} */
function httpStatus(error) {
  // The status of a child process is below 256.
  const statuses = [error, error.response].flatMap((holder) => [holder?.status, holder?.statusCode]);
  return statuses.find((status) => Number.isInteger(status) && status >= 300 && status <= 599);
}

/** @type {(error: any) => ErrorClass} */
function libraryClass(error) {
  if (MYSQL_TIMEOUTS.includes(error.errno)) return 'ERROR_CLASS_TIMEOUT';
  const isBug = [TypeError, ReferenceError, RangeError, SyntaxError].some((type) => error instanceof type);
  if (isBug || error.sqlState || error.severity) return undefined; // a database's message can quote any text
  const byText = match(TEXTS, `${error.constructor?.name} ${error.name}: ${error.message}`);
  const isGRPC = typeof error.details === 'string' && error.metadata;
  if (!isGRPC) return byText;
  const isLocal = LOCAL_CODES.test(error.details) || error.details.startsWith('Name resolution failed');
  return isLocal || !GRPC_CODES[error.code] ? undefined : byText ?? GRPC_CODES[error.code];
}

/** @type {(error: any, seen: Set<object>) => Fault | undefined} */
function search(error, seen) {
  const isNew = Object(error) === error && !seen.has(error);
  if (!isNew || seen.size >= MAX_CAUSES) return undefined;
  seen.add(error);
  const status = httpStatus(error);
  if (status) return { errorClass: 'ERROR_CLASS_TARGET_STATUS', detail: `HTTP status ${status}`, status };
  if (error instanceof AggregateError) {
    // One address that fails locally, such as for lack of IPv6, does not excuse the others.
    const faults = error.errors.map((member) => search(member, seen));
    const unknown = faults.indexOf(undefined);
    if (unknown >= 0) return { detail: text(error.errors[unknown]) };
    return faults.find((fault) => fault?.errorClass) ?? faults[0];
  }
  const code = typeof error.code === 'string' ? error.code : '';
  if (LOCAL_CODES.test(code)) return { detail: text(error), isLocal: true };
  const errorClass = match(CODES, code) ?? libraryClass(error);
  for (const cause of [error.cause, error.original, error.originalError]) {
    const fault = search(cause, seen);
    const closedByTimeout = errorClass === 'ERROR_CLASS_TIMEOUT' && fault?.errorClass === 'ERROR_CLASS_RESET';
    if (fault && !closedByTimeout) return fault;
  }
  return errorClass ? { errorClass, detail: text(error) } : undefined;
}

/**
 * Returns the fault of the innermost cause that has a known one.
 * @type {(error: unknown) => Fault}
 */
exports.find = (error) => search(error, new Set()) ?? { detail: text(Object(error).cause ?? error) };
