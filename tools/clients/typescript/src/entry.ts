// What a read finds, as a node sends it and as a program gets it.

import type { Problem } from './cluster.js';
import { bytesIn, isEqual, parsed, type Field } from './encoding.js';
import type { Answer } from './transport.js';

export const RAW = 'application/octet-stream';

/** Who has written a value, and when. */
export interface Write {
  readonly writer: string;
  readonly writtenAt: Date;
  readonly expiresAt: Date | undefined;
}

/** A key as one read has found it. */
export interface Entry<T> {
  readonly key: string;
  /** The latest comes last. Empty if the key has no value. */
  readonly siblings: T[];
  /** One for each sibling. */
  readonly writes: Write[];
  /** The writer and the time of the latest value. */
  readonly writer: string | undefined;
  readonly writtenAt: Date | undefined;
  /** When the last value expires, unless one of them has no TTL. */
  readonly expiresAt: Date | undefined;
  /** The read was below its level, and may have missed writes. */
  readonly short: boolean;
  /** No intact replica has answered, or some siblings did not fit into the answer. */
  readonly partial: boolean;
  /** How many siblings did not fit. */
  readonly omitted: number;
  /** All siblings have the same bytes. */
  readonly unanimous: boolean;
  /** These tell `replace` and the conditional writes which values were read. */
  readonly context: string;
  readonly etag: string | undefined;
}

interface Stored extends Field<'value'> {
  raw?: Uint8Array;
  written_by: string;
  written_at: string;
  expires_at?: string | undefined;
}

/** A read as a node sends it. The line of a batch may have only an error, or nothing if the batch has ended early. */
export interface Read {
  values?: Stored[];
  context?: string | undefined;
  omitted?: number;
  short?: boolean;
  source?: string | undefined;
  etag?: string | undefined;
  error?: Problem;
}

export function readIn(answer: Answer): Read {
  const { headers } = answer;
  if (headers['content-type'] !== RAW) return { ...(parsed(answer) as Read), etag: headers.etag };
  const value = {
    raw: answer.body,
    written_by: decodeURIComponent(headers['ringdove-writer'] ?? ''),
    written_at: headers['ringdove-written-at'] ?? '',
    expires_at: headers['ringdove-expires-at'],
  };
  return { values: [value], context: headers['ringdove-context'], short: 'ringdove-short' in headers, source: headers['ringdove-source'], etag: headers.etag };
}

/** A node's time. It can be later than the last one that a `Date` holds. */
function moment(text: string): Date {
  const ms = Date.parse(text);
  return new Date(Number.isNaN(ms) ? 8.64e15 : ms);
}

export function entryOf<T>(key: string, read: Read, decode: (data: Uint8Array) => T): Entry<T> {
  const values = (read.values ?? []).toSorted((a, b) => Date.parse(a.written_at) - Date.parse(b.written_at));
  const [data, omitted] = [values.map((it) => it.raw ?? bytesIn(it, 'value')), read.omitted ?? 0];
  const writes = values.map((it) => ({ writer: it.written_by, writtenAt: moment(it.written_at), expiresAt: it.expires_at ? moment(it.expires_at) : undefined }));
  const deadline = Math.max(...writes.map((it) => it.expiresAt?.getTime() ?? Infinity));
  return {
    key,
    siblings: data.map(decode),
    writes,
    writer: writes.at(-1)?.writer,
    writtenAt: writes.at(-1)?.writtenAt,
    expiresAt: Number.isFinite(deadline) ? new Date(deadline) : undefined,
    short: read.short ?? false,
    partial: (read.source ?? 'owners') !== 'owners' || omitted > 0,
    omitted,
    unanimous: omitted === 0 && data.slice(1).every((it) => isEqual(it, data[0] as Uint8Array)),
    context: read.context ?? '',
    etag: read.etag,
  };
}
