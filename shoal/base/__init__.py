"""Internal helpers of the glue and the runtime. Of `shoal`, they import only `errors`."""
