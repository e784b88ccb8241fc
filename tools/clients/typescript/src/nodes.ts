// What a client knows of the nodes, and which of them it prefers.
//
// Invariant: a call goes to a discovered member only after that has answered a question in the background. So an
// address that the program cannot reach delays no call.

import type { Address } from './transport.js';

const DEFAULT_PORT = 7400;
/** A client that is in use asks for the members this often, and sooner after a failure. */
const DISCOVERY_MS = 2000;
const HASTY_DISCOVERY_MS = 100;
/** How many nodes that are not known to be reachable are asked each time. */
const PROBES = 4;

/** An element of `/v1/members`. */
export interface Member {
  id: string;
  addr: string;
  zone: string;
  state: string;
  me: boolean;
  latency?: { slow: boolean };
}

export class Node {
  /** Its node ID, once that is known. */
  member = '';
  isReachable = false;
  hasAnswered = false;
  isAsked = false;
  askedAt = 0;
  /** Decides among equally good nodes. So a program stays with one, and different programs spread over all. */
  readonly lot = Math.random();

  constructor(public address: Address, readonly isGiven: boolean) {}
}

export function addressOf(endpoint: string, protocol: string): Address {
  const withPort = /:\d+$/.test(endpoint) ? endpoint : `${endpoint}:${DEFAULT_PORT}`;
  const url = URL.parse(endpoint.includes('://') ? endpoint : `${protocol}//${withPort}`);
  if (!url || !/^https?:$/.test(url.protocol) || url.href !== `${url.origin}/`) {
    // What precedes an @ or follows a ? may be a token.
    const shown = JSON.stringify(endpoint.replace(/^.*@|\?.*$/gs, ''));
    throw new TypeError(`${shown} is not an endpoint; write HOST:PORT or https://HOST:PORT, and nothing else`);
  }
  return { url, authority: `${url.hostname}:${url.port || (url.protocol === 'https:' ? 443 : 80)}` };
}

const isUp = (member: Member | undefined) => member?.state.startsWith('U') ?? false;

/** The given endpoints, and the members that they have named. */
export class Nodes {
  readonly #given: Node[];
  readonly #discovers: boolean;
  #all: Node[];
  #members = new Map<string, Member>();
  /** The nodes that calls may use, the best first. It is never empty. */
  #usable: Node[];
  #discoveredAt = 0;
  discoveryDue: number;

  constructor(endpoints: Address[], discovers: boolean) {
    this.#all = this.#usable = this.#given = endpoints.map((address) => new Node(address, true));
    this.#discovers = discovers;
    this.discoveryDue = discovers || endpoints.length > 1 ? 0 : Infinity;
  }

  best(without: readonly Node[]): Node | undefined {
    return this.#usable.find((node) => !without.includes(node));
  }

  /** The node for an attempt, which is added to those that the call has `tried`. */
  choose(tried: Node[]): Node {
    if (!this.best(tried)) tried.length = 0;
    const node = this.best(tried) as Node;
    tried.push(node);
    return node;
  }

  setReachable(node: Node, isReachable: boolean): void {
    node.isReachable = isReachable;
    node.hasAnswered ||= isReachable;
    this.#rank();
  }

  /** Brings the next discovery forward, because a node has failed a call. */
  hasten(): void {
    if (this.discoveryDue < Infinity) this.discoveryDue = Math.min(this.discoveryDue, this.#discoveredAt + HASTY_DISCOVERY_MS);
  }

  /** The nodes to ask for the members now. Each stays `isAsked` until its asker clears that. */
  toAsk(now: number): Node[] {
    [this.#discoveredAt, this.discoveryDue] = [now, now + DISCOVERY_MS];
    const doubted = this.#all.filter((it) => !it.isAsked && !(it.isReachable && this.#members.has(it.member)));
    doubted.sort((a, b) => a.askedAt - b.askedAt);
    const asked = [...new Set([this.#usable[0] as Node, ...doubted.slice(0, PROBES)])].filter((it) => !it.isAsked);
    for (const node of asked) [node.isAsked, node.askedAt] = [true, now];
    return asked;
  }

  /** The ways to reach a node. Members have only IP addresses, but their certificates may have only names. */
  addresses({ address, isGiven }: Node): Address[] {
    if (isGiven || address.url.protocol === 'http:') return [address];
    const names = this.#given.map((it) => it.address.url.hostname).filter((host) => !/^\[|^[\d.]+$/.test(host));
    return Array.from(new Set([address.tlsName, undefined, ...names]), (tlsName) => ({ ...address, tlsName }));
  }

  /** Takes a node's list of the members. */
  learn(source: Node, members: Member[]): void {
    source.member = members.find((it) => it.me)?.id ?? '';
    // The nodes disagree in a split. The client follows another than its own only to a larger side.
    const isLarger = members.filter(isUp).length > [...this.#members.values()].filter(isUp).length;
    if (isLarger || source === this.#usable[0]) this.#adopt(source, new Map(members.map((it) => [it.id, it])));
    this.setReachable(source, true);
  }

  #adopt(source: Node, members: Map<string, Member>): void {
    const known = new Map(this.#all.toReversed().map((it) => [it.address.authority, it]));
    const all = new Set(this.#given);
    for (const { id, addr } of members.values()) {
      const node = known.get(addr) ?? (this.#discovers ? new Node(addressOf(addr, source.address.url.protocol), false) : undefined);
      if (node) all.add(Object.assign(node, { member: id }));
    }
    this.#all = [...all];
    for (const node of all) if (isUp(this.#members.get(node.member)) && !isUp(members.get(node.member))) node.isReachable = false;
    this.#members = members;
  }

  #rank(): void {
    const zones = new Set(this.#given.map((it) => this.#members.get(it.member)?.zone));
    const rank = (node: Node) => {
      const member = this.#members.get(node.member);
      if (!member) return 4;
      // A member may be known under a given endpoint and under its own address.
      const { lot } = this.#given.find((it) => it.member === node.member) ?? node;
      return (isUp(member) ? 0 : 4) + (member.latency?.slow ? 2 : 0) + (zones.has(member.zone) ? 0 : 1) + lot;
    };
    const reachable = this.#all.filter((it) => it.isReachable);
    const usable = reachable.length > 0 ? reachable : this.#all.filter((it) => it.isGiven || it.hasAnswered);
    this.#usable = usable.sort((a, b) => rank(a) - rank(b));
  }
}
