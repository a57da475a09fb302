/* Linker script for the packaged programs (scripts/package). It adds to the linker's default script.

   After a panic, the programs print where it occurred and exit immediately. They never unwind the stack, so this script
   removes the unwind tables, and the code that reads these tables. */
_Unwind_Backtrace = abort;
_Unwind_GetDataRelBase = abort;
_Unwind_GetIP = abort;
_Unwind_GetIPInfo = abort;
_Unwind_GetLanguageSpecificData = abort;
_Unwind_GetRegionStart = abort;
_Unwind_GetTextRelBase = abort;
_Unwind_Resume = abort;
_Unwind_SetGR = abort;
_Unwind_SetIP = abort;

/* The kernel loads a program into memory in blocks of 64 KiB: a single small function that runs makes its whole block
   resident. To save memory, this script places functions that an agent rarely or never runs behind all others.

   The patterns match symbol names of the compiler, which contain the length of each part of a path before the part. A
   function belongs to the first section with a matching pattern. Each pattern of rare code has its own section, so that
   tests/packages/check can check that it matches a function.

   Patterns for our own code name modules or types. A pattern for a single function would silently stop matching when
   the function is renamed or inlined. Do not tune the list for single blocks: the only limit is that of the README's
   example, which tests/packages/deploy checks. */
SECTIONS {
    /DISCARD/ : { *(.eh_frame) *(.gcc_except_table .gcc_except_table.*) }

    /* Generic functions of the standard library stay with the common code, whatever their type parameters are. If
       several functions are identical, the compiler keeps only one of them, and its name may contain any of the
       types. */
    .text.generic : {
        *(.text.*7raw_vec* .text.*4core*4serf* .text.*5alloc*4serf* .text.*3std*4serf* .text.*9hashbrown*4serf*)
        *(.text.*4core*10serde_json* .text.*5alloc*10serde_json* .text.*5alloc*10simple_dns*)
        /* The name of such a function ends with the first library that uses it. */
        *(.text.*4core*9addr2line .text.*5alloc*9addr2line .text.*5alloc*5gimli .text.*4core*14rustc_demangle)
    }

    /* Files and types inside the modules below that every agent enters, if only to find that a feature is off. */
    .text.common : {
        *(.text._RNvNtC*4serf3cli* .text._RNCNvNtC*4serf3cli* .text.*3cli*7Program[0-9]* .text.*3cli5agent*)
        *(.text.*3cli7console* .text.*3cli14repeated_flags*)
        *(.text.*4http5actor* .text.*4http6server* .text.*8snapshot6sender* .text.*8snapshot4line*)
        *(.text.*8floating8segments* .text.*8floating9listeners*)
        *(.text.*8election*9Elections* .text.*8election*15SharedElections*)
    }

    /* Decompression of HashiCorp's messages, and filters. Many agents run them now and then, so they follow the common
       code. */
    .text.lzw : { *(.text.*5weezl6decode*) }
    .text.expression : { *(.text.*5model10expression*) }
    .text.regex : { *(.text.*10regex_lite[0-9]*) }

    /* Commands, and the manual. */
    .text.cli : { *(.text.*4serf3cli*) }
    .text.client : { *(.text.*3rpc6client*) }
    .text.attention : { *(.text.*3rpc9attention*) }
    .text.findings : { *(.text.*6daemon8findings* .text.*6config10load_error* .text.*6system7process*) }
    .text.manual : { *(.text.*4serf6manual*) }
    .text.newcomer : { *(.text.*4serf8newcomer*) }

    /* Scripts, and `serf run`. */
    .text.process : { *(.text.*3sys7process*) }
    .text.execution : { *(.text.*8executor9execution*) }
    .text.keeper : { *(.text.*8executor6keeper*) }
    .text.archive : { *(.text.*8executor7archive*) }
    .text.history : { *(.text.*6daemon7history*) }
    .text.runs : { *(.text.*4serf4runs*) }
    .text.payloads : { *(.text.*4wire7payload*) }
    .text.records : { *(.text.*6record4runs* .text.*6record8messages* .text.*6record8rotation*) }
    .text.requests : { *(.text.*6server11run_request*) }

    /* Optional features. */
    .text.election : { *(.text.*4serf8election*) }
    .text.leaders : { *(.text.*5tasks9elections*) }
    .text.addresses : { *(.text.*5tasks8floating*) }
    .text.ballots : { *(.text.*4wire6ballot*) }
    .text.floating : { *(.text.*6daemon8floating*) }
    .text.http : { *(.text.*6daemon4http*) }
    .text.responder : { *(.text.*3dns9responder*) }
    .text.zone : { *(.text.*3dns4zone*) }
    .text.srv : { *(.text.*3net10srv_lookup*) }
    .text.report : { *(.text.*9telemetry6report*) }
    .text.snapshot : { *(.text.*5agent8snapshot*) }
    .text.lines : { *(.text.*4node8snapshot*) }
    .text.keys : { *(.text.*9messaging4keys*) }
    .text.files : { *(.text.*6config4json* .text.*6config9text_file* .text.*6system5links*) }
    .text.hashicorp : { *(.text.*9hashicorp4serf*) }

    /* Libraries for optional features. A digit begins the next part of the path. Without it, a pattern would also
       match functions of the standard library that are named after the first library that uses them. */
    .text.aes : { *(.text.*3aes* .text.*7polyval*) }
    .text.dns : { *(.text.*10simple_dns[0-9]*) }
    .text.json : { *(.text.*10serde_json[0-9]*) }
    .text.inflate : { *(.text.*11miniz_oxide[0-9]*) }
    .text.floats : { *(.text.*3num7flt2dec* .text.*3num7dec2flt* .text.fmt_fp .text.printf_core) }
    .text.resolver : { *(.text.__res_msend_rc .text.__lookup_name .text.getaddrinfo) }

    /* Backtraces, debug output, and the kinds of channels that agents do not use. */
    .text.backtrace : { *(.text.*12backtrace_rs* .text.*5gimli* .text.*9addr2line* .text.*14rustc_demangle*) }
    .text.debugging : { *(.text.*5Debug*) }
    .text.bounded : { *(.text.*7flavors5array*) }
    .text.rendezvous : { *(.text.*7flavors4zero*) }

    /* The manual, the status page and the table of Unicode categories. */
    .rodata.compressed : { *(.rodata.*15COMPRESSED_TEXT*) }
} INSERT AFTER .text;
