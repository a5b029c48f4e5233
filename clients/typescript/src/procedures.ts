// The types of a program's procedures, from the `paths` that `openapi-typescript` generates.

type Path = "/v1/procedures/";
type Operation<Api, Name extends string> =
  Api extends Record<`${Path}${Name}`, { post: infer Post }> ? Post : never;
type Field<Body, Key extends string> = Body extends { content: { "application/json": infer Json } }
  ? Json[Key & keyof Json]
  : never;
type NameIn<Key> = Key extends `${Path}${infer Name}` ? Exclude<Name, "{name}"> : never;

/** The names of the procedures. */
export type ProcedureName<Api> = NameIn<keyof Api>;

/** The arguments of a procedure: `unknown` if the program has not described it. */
export type ProcedureArguments<Api, Name extends string> =
  Operation<Api, Name> extends { requestBody: infer Body } ? Field<Body, "arguments"> : never;

/** The result of a procedure: `unknown` if the program has not described it. */
export type ProcedureResult<Api, Name extends string> =
  Operation<Api, Name> extends { responses: { 200: infer Body } } ? Field<Body, "result"> : never;

/** The parameters after a procedure's name. Arguments that may be null are optional. */
export type Rest<Api, Name extends string, More extends unknown[] = []> =
  null extends ProcedureArguments<Api, Name>
    ? [args?: ProcedureArguments<Api, Name>, ...more: More]
    : [args: ProcedureArguments<Api, Name>, ...more: More];

/**
 * The parameters of any call. With types, a misspelt name must not pass as an untyped call, and
 * the compiler may report only the signature with these parameters, so they list all procedures.
 */
export type AnyCall<Api, More extends unknown[] = []> = unknown extends Api
  ? [name: string, args?: unknown, ...more: More]
  : { [Name in ProcedureName<Api>]: [name: Name, ...Rest<Api, Name, More>] }[ProcedureName<Api>];
