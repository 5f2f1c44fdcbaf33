"""Names and behaviour of earlier releases that programs may still rely on."""
