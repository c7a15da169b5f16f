// The types of the shared functions that the type-checked files of the dashboard call. The gateway concatenates all
// scripts into one module, so they have no imports. packages/typescript/check runs the type checker.

type Child = Node | string | number | null | Child[];

declare function byId(id: string): HTMLElement;
declare function html(name: string, attributes?: Record<string, string>, ...children: Child[]): HTMLElement;
declare function setText(node: Node, text: string): void;

declare function clock(time: number): string;
declare function counted(count: number, one: string, many?: string): string;
declare function duration(seconds: number): string;
declare function number(value: number): string;
declare function rate(value: number): string;

declare function drawCurve(curve: SVGElement, values: number[]): number;
declare function newCurve(): SVGElement;
declare function perSecond(key: string, count: number, now: number): number;
declare function remember(key: string, value: number): void;

declare function nameOf(id: string): string;

// The dashboard's function `history` hides the browser's object of that name.
interface History {
  (key: string): number[];
}
